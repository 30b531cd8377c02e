package roles

import (
	"context"
	"errors"
	"sync"
	"time"

	"healer/internal/concurrent/parallel"
)

// Heir remembers what a primary had when it took over. With that it can tell its own changes from those that it has missed.
type Heir struct {
	node, lastPrimary string
	// own is what the node had before it served. It is empty if that could not be read.
	own State

	mu sync.Mutex
	// base is the latest state of an earlier term that the node has.
	base State
	// term is the one that has begun with base; 0 until that is known.
	term uint64
	// asked has the peers that have nothing more to give.
	asked map[string]bool
}

// TakeOver gives the next primary what it has missed, or it would undo that on all nodes. The source is the last primary if that
// is given, and otherwise the peer that has followed it furthest. Whatever fails, CatchUp makes up for it or reports it.
// There is no Heir if nothing is copied, or the node has begun to serve already.
func (m Mesh) TakeOver(ctx context.Context, node, lastPrimary string, peers []string) (*Heir, error) {
	if !m.Copy || m.Advise {
		return nil, nil
	}
	nodes := append([]string{node}, peers...)
	states, errs := m.readAll(ctx, nodes)
	h := &Heir{node: node, lastPrimary: lastPrimary, own: states[0], base: states[0], asked: map[string]bool{}}
	if !h.own.permitted {
		return h, errs[0]
	}
	source := 0
	for i, s := range states {
		if later := s.taken.compare(states[source].taken.position); s.permitted && (later > 0 || later == 0 && nodes[i] == lastPrimary) {
			source = i
		}
	}
	if h.own.led > states[source].taken.Term {
		return nil, nil
	}
	if source == 0 {
		return h, errors.Join(errs...)
	}
	if _, err := m.Follow(ctx, node, states[source].asPrimary()); err != nil {
		return h, err
	}
	own, err := read(ctx, m.Servers[node], true)
	h.own, h.base = own, states[source]
	return h, errors.Join(append(errs, err)...)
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

// CatchUp gives a serving primary what it has missed and the peer has, and reports whether it has taken anything;
// primary is then out of date. It fails for as long as the two differ and it cannot tell which is newer.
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
	if !h.lacks(peer, theirs, primary) {
		h.asked[peer] = true
		return false, nil
	}
	want, whole := h.merge(theirs, primary, m.Local)
	if len(due(Compare(want, primary, m.Local))) > 0 || !want.taken.equal(primary.taken) {
		took = true
		whole, err = m.takeLate(ctx, h, theirs)
	}
	switch {
	case err != nil:
		return false, err
	case whole:
		h.base, h.asked[peer] = theirs, true
	case len(due(Compare(want, theirs, m.Local))) > 0:
		return took, missed(peer, primary.taken)
	}
	return took, nil
}

// takeLate merges under a lock, because clients may change roles at any moment.
func (m Mesh) takeLate(ctx context.Context, h *Heir, theirs State) (whole bool, _ error) {
	err := m.transact(ctx, h.node, func(tx transaction) error {
		if h.own.versions != nil { // without them, merge changes no role
			if _, err := tx.tx.Exec(ctx, "SELECT healer_ddl.lock_roles()"); err != nil {
				return err
			}
		}
		now, err := read(ctx, tx, true)
		if err != nil {
			return err
		}
		var want State
		want, whole = h.merge(theirs, now, m.Local)
		_, err = m.level(ctx, tx, now, want)
		return err
	})
	return whole, err
}

// mayAsk is false if the primary's term has not begun with this takeover.
func (h *Heir) mayAsk(peer string, primary State) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	begun := primary.taken.Inherited == h.base.taken.position || !h.own.permitted
	if h.term == 0 && begun {
		h.term = primary.taken.Term
	}
	return primary.permitted && h.term == primary.taken.Term && !h.asked[peer]
}

// lacks allows for changes on a live predecessor that its agent has not counted any more.
func (h *Heir) lacks(peer string, theirs, primary State) bool {
	switch {
	case theirs.taken.Term == 0, theirs.taken.Term >= h.term:
		return false
	case peer == h.lastPrimary:
		return theirs.taken.compare(h.base.taken.position) >= 0
	}
	return theirs.taken.exceeds(primary.taken, peer) && theirs.taken.exceeds(h.base.taken, peer)
}
