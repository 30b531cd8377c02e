package uninstall

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/command/reach"
	"healer/internal/rules/term"
	"healer/internal/workflow"
	"healer/internal/workflow/member"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// The kinds of removed objects, in the order of removal: replication works again before anything is
// removed that it may need.
const (
	kindFence       = "fence"
	kindHold        = "hold"
	kindSetting     = "setting"
	kindSchema      = "schema"
	kindSlot        = "slot"
	kindPublication = "publication"
	kindMark        = "mark"
)

// thing is one of Healer's objects on a node.
type thing struct {
	Node string `json:"node"`
	Kind string `json:"kind"`
	Name string `json:"name"`
	// Why is why it is left, or the effect of its removal.
	Why string `json:"why,omitempty"`
	// ByHand is what a person has to do about it if it is left, as SQL if possible.
	ByHand string `json:"by_hand,omitempty"`

	fence topology.Fence
	held  topology.Subscription
	about string
}

// work is the result of the command.
type work struct {
	Cluster string `json:"cluster"`
	DryRun  bool   `json:"dry_run"`
	// Done is false if it is only listed.
	Done bool `json:"done"`
	// Running are the agents that answer, Unread the nodes that do not: either requires --force.
	Running []string `json:"running_agents,omitempty"`
	Unread  []string `json:"unread_nodes,omitempty"`
	Removed []thing  `json:"removed"`
	// Left are the objects that stay, with the reason.
	Left []thing `json:"left,omitempty"`
}

// observed is the cluster as the command has read it.
type observed struct {
	*reach.Cluster
	seen topology.Observation
}

// plan lists what to remove, or returns all reasons against it at once. With force, it leaves such
// objects to a person, with the statements.
func (m *observed) plan(ctx context.Context, w *work, force bool) error {
	var no []obstacle
	for _, n := range m.seen.Nodes {
		if !n.Reachable {
			w.Unread = append(w.Unread, n.Name)
			continue
		}
		no = append(no, m.busy(n)...)
		found, left, err := m.things(ctx, n)
		if err != nil {
			return err
		}
		w.Removed, w.Left = append(w.Removed, found...), append(w.Left, left...)
	}
	behind, err := m.fences(ctx)
	if err != nil {
		return err
	}
	no = slices.Concat(no, behind, m.open(), m.pendingComparisons(), m.subscribed())
	if force {
		no = w.leave(no)
	}
	if err := m.planJournal(ctx, w); err != nil {
		return err
	}
	m.keepOneWriter(w)
	order := []string{kindFence, kindHold, kindSetting, kindSchema, kindSlot, kindPublication, kindMark}
	slices.SortStableFunc(w.Removed, func(a, b thing) int { return slices.Index(order, a.Kind) - slices.Index(order, b.Kind) })
	return refusals(no)
}

// refusals joins several refusals into one error.
func refusals(no []obstacle) error {
	if len(no) == 0 {
		return nil
	}
	var why, hints []string
	forced := ""
	var first *topology.Fault
	for _, o := range no {
		if o.Fault == nil {
			continue
		}
		first = cmp.Or(first, o.Fault)
		why = append(why, o.Err.Error())
		if !slices.Contains(hints, o.Hint) {
			hints = append(hints, o.Hint)
		}
		if len(o.left) > 0 {
			forced = "; or use --force, which removes everything else and lists what to do by hand"
		}
	}
	return codes.New(first.Code).On(first.Node).Remedy(strings.Join(hints, "; ")+forced).
		Errorf("nothing was done: %s", strings.Join(why, "; "))
}

// busy refuses while a recovery uses a node.
func (m *observed) busy(n topology.NodeState) (no []obstacle) {
	for _, origin := range n.Applying {
		no = append(no, obstacle{Fault: codes.New("recovery_running").On(n.Name).
			Remedy("wait until it has finished: healer status").
			Errorf("%s: a recovery of %s is under way", n.Name, origin)})
	}
	for _, sub := range n.Subscriptions {
		if sub.TakenOver() && !term.Holds(sub) {
			no = append(no, obstacle{Fault: codes.New("recovery_running").On(n.Name).
				Remedy("finish that first: healer link heal --dry-run").
				Errorf("%s: subscription %s is disabled while Healer is fixing it", n.Name, sub.Name)})
		}
	}
	return no
}

// blocks are what keeps a node from replicating, or its clients from writing.
func (m *observed) blocks(ctx context.Context, n topology.NodeState) (found []thing, _ error) {
	for _, f := range n.Fences {
		found = append(found, thing{Node: n.Name, Kind: kindFence, Name: f.Subscription, fence: f, Why: "replicates from " + f.Origin + " again"})
	}
	for _, sub := range n.Subscriptions {
		if term.Holds(sub) {
			found = append(found, thing{Node: n.Name, Kind: kindHold, Name: sub.Name, held: sub, Why: "replicates from " + sub.Provider + " again"})
		}
	}
	settings, err := m.settings(ctx, n.Name)
	return append(found, settings...), err
}

// things are Healer's objects on a node. A slot that a subscription reads from belongs to the mesh,
// whoever has made it.
func (m *observed) things(ctx context.Context, n topology.NodeState) (found, left []thing, err error) {
	found, err = m.blocks(ctx, n)
	if err != nil {
		return nil, nil, err
	}
	for _, s := range n.Slots {
		switch s.Kind {
		case topology.SlotRecovery, topology.SlotSeed, topology.SlotClone, topology.SlotHistory:
			found = append(found, thing{Node: n.Name, Kind: kindSlot, Name: s.Name})
		case topology.SlotMesh:
			if s.Name == topology.MeshSlotName(n.Database, n.Name, s.To) {
				left = append(left, thing{Node: n.Name, Kind: kindSlot, Name: s.Name, Why: "a rebuild created it, and " + s.To + " replicates from it"})
			}
		}
	}
	publications, err := m.Engine.OwnPublications(ctx, n.Name)
	if err != nil {
		return nil, nil, err
	}
	for _, p := range publications {
		found = append(found, thing{Node: n.Name, Kind: kindPublication, Name: p})
	}
	marks, err := m.Engine.Marks(ctx, n.Name)
	if err != nil {
		return nil, nil, err
	}
	for _, mk := range marks {
		if !mk.Fence {
			found = append(found, thing{Node: n.Name, Kind: kindMark, Name: mk.Name, about: mk.About})
		}
	}
	return found, left, nil
}

// fences refuses to remove fences from a node that agents would not take back as it is.
func (m *observed) fences(ctx context.Context) (no []obstacle, err error) {
	asked := map[string]*topology.Fault{}
	for _, n := range m.seen.Nodes {
		for _, f := range n.Fences {
			why, known := asked[f.Origin]
			if !known {
				why = m.takesBack(ctx, f.Origin)
				asked[f.Origin] = why
			}
			if why == nil {
				continue
			}
			left, err := m.disabled(ctx, n.Name, f, why)
			if err != nil {
				return nil, err
			}
			no = append(no, obstacle{Fault: why, left: left, fence: f.Mark}.unless(known))
		}
	}
	return no, nil
}

// fencedOff reports whether anybody is fenced off from the node: then its return is checked.
func (m *observed) fencedOff(node string) bool {
	return slices.ContainsFunc(m.seen.Nodes, func(n topology.NodeState) bool {
		_, fenced := n.FenceOf(node)
		return fenced
	})
}

// open refuses while a gap is open or a node is barred.
func (m *observed) open() (no []obstacle) {
	for _, n := range m.seen.Nodes {
		for _, g := range n.Gaps {
			why := fmt.Sprintf("the replayed transactions of %s have not been verified", g.Origin)
			no = append(no, obstacle{
				Fault: codes.New("recovery_unfinished").On(n.Name).
					Remedy("start the agents and let the recovery end: healer status").
					Errorf("%s: %s", n.Name, why),
				left: []thing{{Node: n.Name, Kind: kindRows, Name: "of " + g.Origin, Why: why, ByHand: compare}},
			}.unless(m.fencedOff(g.Origin)))
		}
		for _, b := range n.Bars {
			no = append(no, obstacle{
				Fault: codes.New(b.Reason).On(b.Node).Remedyf("readmit, rebuild or drop %s with healer node", b.Node).
					Errorf("%s keeps %s barred: %s", n.Name, b.Node, b.Reason),
				left: []thing{{
					Node: n.Name, Kind: kindRows, Name: "of " + b.Node, ByHand: "empty " + b.Node + " and copy another node's data to it before any node replicates from it again",
					Why: "it was not allowed to rejoin (" + b.Reason + "): it is not the server that the other nodes were replicating from, or it has lost transactions that they received from it",
				}},
			}.unless(m.fencedOff(b.Node)))
		}
	}
	return no
}

// takesBack returns why a node must not be read from again; nil if it may.
func (m *observed) takesBack(ctx context.Context, node string) *topology.Fault {
	if _, known := m.Config.Node(node); !known {
		return codes.New("node_unknown").On(node).
			Remedyf("add %s to the configuration file again, or drop it: healer node drop %s --dry-run", node, node).
			Errorf("replication from %s is disabled (fenced), and that node is not in the configuration file", node)
	}
	if f, _ := m.seen.Node(node); !f.Reachable {
		return codes.New("node_unreachable").On(node).
			Remedyf("start it and let the agents rejoin it, or drop it: healer node drop %s --dry-run", node).
			Errorf("the others are fenced off from %s, which does not answer (%s)", node, f.Problem)
	}
	t := planner.Trigger{Kind: planner.Rejoin, Node: node, Incarnation: "uninstall"}
	p, refusal, err := workflow.Plan(ctx, m.Engine, t, m.seen, member.Allowed(m.Config))
	switch {
	case err != nil:
		return codes.New("not_readable").On(node).Errorf("cannot determine whether %s can rejoin: %w", node, err)
	case refusal != nil:
		return codes.New(string(refusal.Reason)).On(node).Remedy(refusal.Remedy).
			Errorf("the others are fenced off from %s: %s", node, refusal.Why)
	}
	for _, s := range p.Steps {
		if !slices.Contains([]planner.StepKind{planner.StepCheck, planner.StepUnfence, planner.StepDrain, planner.StepRelease}, s.Kind) {
			return codes.New("recovery_unfinished").On(node).
				Remedy("start the agents and let them rejoin it: healer status").
				Errorf("%s cannot rejoin just by enabling its subscriptions; this step is needed too: %s", node, s.Then)
		}
	}
	return nil
}

// pendingComparisons refuses while rows have still to be compared.
func (m *observed) pendingComparisons() (no []obstacle) {
	for _, n := range m.seen.Nodes {
		for _, o := range n.Owed {
			if _, only := o.Backlog(); only {
				continue // no row is Healer's doing: the mesh is as it would be without it
			}
			why := fmt.Sprintf("rows of %s are still to be compared with %s", o.Origin, o.Node)
			no = append(no, obstacle{
				Fault: codes.New("comparison_owed").On(n.Name).Errorf("%s: %s", n.Name, why),
				left:  []thing{{Node: n.Name, Kind: kindRows, Name: "of " + o.Origin, Why: why, ByHand: compare}},
			})
		}
	}
	return no
}

// subscribed refuses to drop a publication with subscriptions in the mesh.
func (m *observed) subscribed() (no []obstacle) {
	for _, n := range m.seen.Nodes {
		for _, s := range n.Subscriptions {
			for _, p := range s.Publications {
				if p != "healer" && p != "healer_inserts" {
					continue
				}
				why := fmt.Sprintf("subscription %s on %s uses it", s.Name, n.Name)
				no = append(no, obstacle{
					Fault: codes.New("publication_in_use").On(n.Name).
						Remedyf("on %s: ALTER SUBSCRIPTION ... SET PUBLICATION, to one of your own", n.Name).
						Errorf("Healer's own publication %s: %s", p, why),
					left: []thing{{
						Node: s.Provider, Kind: kindPublication, Name: p, Why: why,
						ByHand: fmt.Sprintf("on %s: ALTER SUBSCRIPTION %s SET PUBLICATION one_of_your_own; then on %s: DROP PUBLICATION %s", n.Name, postgres.Ident(s.Name), s.Provider, p),
					}},
				})
			}
		}
	}
	return no
}
