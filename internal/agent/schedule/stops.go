package schedule

import (
	"slices"

	"healer/api"
	"healer/planner"
)

// LastStop returns the most recent failure with the given reason that has stopped a link plan, even if that plan is not
// currently wanted. It returns nil if there is none.
func (t *Table) LastStop(reason planner.Reason) *api.Refusal {
	t.mu.Lock()
	defer t.mu.Unlock()
	stopped := slices.DeleteFunc(t.of(links), func(r *row) bool { return r.failure() == nil || r.failure().Reason != reason })
	if len(stopped) == 0 {
		return nil
	}
	last := slices.MaxFunc(stopped, func(a, b *row) int { return a.lastTried().Compare(b.lastTried()) })
	return Shown(planner.Plan{ID: last.plan, Node: last.node}, *last.failure())
}
