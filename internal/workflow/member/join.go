package member

import (
	"context"
	"slices"

	"healer/postgres/engine"
	"healer/topology"
)

// join creates new slots on the survivors, and lets the node replicate from them.
func (r *readmission) join(ctx context.Context) error {
	if err := r.admitToJournal(ctx); err != nil {
		return err
	}
	begins := map[string]topology.LSN{}
	for _, p := range r.peers {
		slot, err := r.newSlot(ctx, engine.Pair{From: p, To: r.node}, r.to[p].Slot)
		if err != nil {
			return err
		}
		begins[p] = slot.Confirmed
	}
	if err := r.observe(ctx); err != nil {
		return err
	}
	for _, p := range r.peers {
		old, _ := r.target().From(p)
		if err := r.readOn(ctx, engine.Pair{From: p, To: r.node}, r.to[p], old, r.progressOf(p, begins[p])); err != nil {
			return err
		}
	}
	return nil
}

// joinBack lets the survivors replicate from the node from now on. All start with the same progress: if one seemed to be ahead
// of another, the recovery slots would not advance until the node's next transaction.
func (r *run) joinBack(ctx context.Context) error {
	if err := inOrder(ctx, r.observe, r.endDeposedWriters); err != nil {
		return err
	}
	var waiting []string
	var from topology.LSN
	for _, n := range r.others() {
		sub, has := n.From(r.node)
		_, fenced := n.FenceOf(r.node)
		if has && sub.Enabled && !fenced {
			continue // created by an earlier run, since the old subscription was disabled first
		}
		slot, err := r.newSlot(ctx, engine.Pair{From: r.node, To: n.Name}, r.back[n.Name].Slot)
		if err != nil {
			return err
		}
		waiting = append(waiting, n.Name)
		if from == 0 {
			from = slot.Confirmed
		}
	}
	if err := r.observe(ctx); err != nil { // a recreated subscription may have a new OID
		return err
	}
	for _, name := range waiting {
		n, _ := r.seen.Node(name)
		sub, _ := n.From(r.node)
		if err := r.readOn(ctx, engine.Pair{From: r.node, To: n.Name}, r.back[n.Name], sub, from); err != nil {
			return err
		}
		// Remove the records of disabled subscriptions (fence marks) whose subscription no longer exists.
		for _, f := range n.Fences {
			if f.Origin == r.node {
				if err := r.Engine.ForgetMark(ctx, n.Name, r.node, f.Mark); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// newSlot replaces the slot of that name with a new one, keeping the options that the subscription has had so far.
func (r *run) newSlot(ctx context.Context, p engine.Pair, name string) (topology.Slot, error) {
	to, _ := r.seen.Node(p.To)
	if sub, reads := to.From(p.From); reads && sub.Slot == name {
		return r.Engine.RenewSlot(ctx, p.From, p.To)
	}
	if err := r.Engine.DropMeshSlot(ctx, p.From, name); err != nil {
		return topology.Slot{}, err
	}
	if err := r.Servers[p.From].CreateSlot(ctx, name, "pgoutput"); err != nil {
		return topology.Slot{}, err
	}
	slot, _, err := r.Servers[p.From].Slot(ctx, name)
	return slot, err
}

// readOn starts replication on a link whose subscriber already has everything up to the LSN from.
func (r *run) readOn(ctx context.Context, p engine.Pair, l engine.Link, old topology.Subscription, from topology.LSN) error {
	if r.kept[p] {
		if err := r.receiveRecords(ctx, p.To, l); err != nil {
			return err
		}
		return r.Engine.Continue(ctx, p.To, old, from)
	}
	id, err := r.subscribe(ctx, p, l, from, old.ID)
	if err != nil {
		return err
	}
	return r.Engine.Enable(ctx, p.To, id)
}

// subscribe creates a subscription through Engine.Join. It sets failover on the slot itself, because CREATE SUBSCRIPTION does
// not pass that option on to an existing slot.
func (r *run) subscribe(ctx context.Context, p engine.Pair, l engine.Link, from topology.LSN, replace uint32) (uint32, error) {
	if slices.Contains(l.Options, "failover = true") && r.state(p.From).Version >= 170000 {
		if err := r.Servers[p.From].SetFailover(ctx, l.Slot); err != nil {
			return 0, err
		}
	}
	unconnected, err := r.listsOwnTables(ctx, p)
	if err != nil {
		return 0, err
	}
	if unconnected {
		l.Options = append(slices.Clip(l.Options), "connect = false")
	}
	id, err := r.Engine.Join(ctx, p.To, l, from, replace)
	if err != nil {
		return 0, err
	}
	err = r.receiveRecords(ctx, p.To, l)
	if err == nil && unconnected && p.To == r.node {
		err = r.receiveCopied(ctx, l)
	}
	return id, err
}

// progressOf returns the progress with which the node starts to replicate from a peer: the same as the other nodes have. The
// slot starts later, but with that LSN as the node's progress the others would seem to lag until the peer's next transaction.
func (r *run) progressOf(peer string, slot topology.LSN) topology.LSN {
	var others topology.LSN
	known := false
	for _, n := range r.others() {
		if sub, reads := n.From(peer); reads && n.Name != peer {
			others, known = max(others, sub.Progress), true
		}
	}
	if !known {
		return slot
	}
	return min(others, slot)
}
