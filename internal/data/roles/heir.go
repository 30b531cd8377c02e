package roles

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"healer/internal/concurrent/parallel"
)

// Heir remembers what a primary had when it took over. With that it can tell its own changes from those that it has missed.
type Heir struct {
	node, lastPrimary string
	// ids has, by OID, the ids that the node's roles had on the last primary.
	ids map[string]string

	mu sync.Mutex
	// base is the latest state of an earlier term that the node has.
	base State
	// term is the one that has begun with base; 0 until that is known.
	term uint64
	// asked has the peers that have nothing more to give.
	asked map[string]bool
}

// TakeOver gives the next primary what it has missed, or it would undo that on all nodes. The source is the last primary if that
// is given, and otherwise the peer that has followed it furthest. Whatever fails, CatchUp can make up for it, unless there is no Heir.
func (m Mesh) TakeOver(ctx context.Context, node, lastPrimary string, peers []string) (*Heir, error) {
	if !m.Copy {
		return nil, nil
	}
	nodes := append([]string{node}, peers...)
	states, errs := m.readAll(ctx, nodes)
	if errs[0] != nil {
		return nil, errs[0]
	}
	h := &Heir{node: node, lastPrimary: lastPrimary, ids: states[0].taken.IDs, base: states[0], asked: map[string]bool{}}
	source := 0
	for i, s := range states {
		if later := s.taken.compare(states[source].taken.position); s.permitted && (later > 0 || later == 0 && nodes[i] == lastPrimary) {
			source = i
		}
	}
	if source == 0 {
		return h, errors.Join(errs...)
	}
	if _, err := m.follow(ctx, node, states[source].asPrimary(), false); err != nil {
		return h, err
	}
	h.base = states[source]
	return h, errors.Join(errs...)
}

// readAll gives all but the first node only half of the time, so that a slow one leaves some to copy from another.
func (m Mesh) readAll(ctx context.Context, nodes []string) ([]State, []error) {
	states := make([]State, len(nodes))
	errs := parallel.Errors(nodes, func(i int, name string) (err error) {
		ctx := ctx
		if deadline, has := ctx.Deadline(); has && i > 0 {
			limited, cancel := context.WithTimeout(ctx, time.Until(deadline)/2)
			defer cancel()
			ctx = limited
		}
		states[i], err = read(ctx, m.Servers[name], true)
		return err
	})
	return states, errs
}

// CatchUp gives a serving primary what it has missed and the peer has. What has changed on the primary since its takeover is newer,
// and stays. CatchUp reads each peer once in a term, and reports whether it has taken anything; primary is then out of date.
func (m Mesh) CatchUp(ctx context.Context, h *Heir, peer string, primary State) (took bool, _ error) {
	if h == nil || !h.mayAsk(peer, primary) {
		return false, nil
	}
	theirs, err := read(ctx, m.Servers[peer], true)
	if err != nil || !theirs.permitted {
		return false, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.lacks(peer, theirs) {
		h.asked[peer] = true
		return false, nil
	}
	now, err := read(ctx, m.Servers[h.node], true)
	if err != nil {
		return false, err
	}
	if _, err := m.follow(ctx, h.node, h.merged(theirs, now), false); err != nil {
		return false, err
	}
	h.base, h.asked[peer] = theirs, true
	return true, nil
}

// mayAsk is false if the primary's term has not begun with this takeover.
func (h *Heir) mayAsk(peer string, primary State) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.term == 0 && primary.taken.Inherited == h.base.taken.position {
		h.term = primary.taken.Term
	}
	return primary.permitted && h.term == primary.taken.Term && !h.asked[peer]
}

// lacks allows for changes on a live predecessor that its agent has not counted any more.
func (h *Heir) lacks(peer string, theirs State) bool {
	if peer == h.lastPrimary {
		return theirs.taken.Term < h.term && theirs.taken.compare(h.base.taken.position) >= 0
	}
	return theirs.taken.exceeds(reading{position: position{Term: h.term}, Inherited: h.base.taken.position}, peer)
}

// merged returns theirs with the changes that have led from base to now.
func (h *Heir) merged(theirs, now State) State {
	want := theirs.asPrimary()
	want.taken = now.taken
	want.taken.Inherited = theirs.taken.position
	current := map[string]string{} // the primary has given its roles new ids
	for oid, id := range h.ids {
		current[id] = now.taken.IDs[oid]
	}
	for p, id := range want.properties {
		if p.Kind == kindRole && current[id] != "" {
			want.properties[p] = current[id]
		}
	}
	all := maps.Clone(h.base.properties)
	maps.Copy(all, now.properties)
	for p := range all {
		was, had := h.base.properties[p]
		is, has := now.properties[p]
		madeHere := !theirs.has(p.Role) && h.ids[now.oid(p.Role)] == ""
		switch {
		case had == has && (was == is || p.Kind == kindRole) && !madeHere:
		case has:
			want.properties[p] = is
		default:
			delete(want.properties, p)
		}
	}
	return want
}
