package soak

import (
	"context"
	"slices"
	"strings"

	"healer/chaos/check"
	"healer/chaos/history"
	"healer/chaos/workload"
)

// answers has the flag of `healer node readmit` that settles each failure.
func answers() map[string]string {
	return map[string]string{check.IntegrityAtRisk: "--keep", check.RowsUndecided: "--prefer"}
}

// operating returns a condition that, until it holds, does what an operator does when a readmission stops for a person.
func (r *run) operating(rests func(context.Context) error) func(context.Context) error {
	done := map[string]bool{}
	return func(ctx context.Context) error {
		err := rests(ctx)
		if !r.s.Readmit || !r.s.Rewinds() || len(r.s.Expect.Lost) > 0 {
			return err
		}
		// After a quick failover a healthy status may still be that from before it.
		if err == nil {
			return r.alike(ctx, "count(*)::text", workload.Namespace+".entries")
		}
		for node, code := range check.Waiting(r.hub.all()) {
			if answers()[code] == "" || done[node] {
				continue
			}
			r.decide(node, code)
			if err := r.readmit(ctx, node); err != nil {
				return err
			}
			done[node] = true
		}
		return err
	}
}

// decide records whose side stands: the node keeps its rows in every second run. It is never preferred,
// because that would delete what it merely lacks.
func (r *run) decide(node, code string) {
	d := history.Decision{Code: code, Node: node, For: node}
	if r.s.Seed%2 == 0 || code == check.RowsUndecided {
		d.For = slices.DeleteFunc(r.survivors(), func(n string) bool { return n == node })[0]
	}
	r.decided(d, answers()[code])
}

// decided records a decision once, however often the operator has to give it with that flag.
func (r *run) decided(d history.Decision, flag string) {
	if !slices.Contains(r.out.Run.Decisions, d) {
		r.out.Run.Decisions = append(r.out.Run.Decisions, d)
		r.log("%s  %s of %s: the operator answers %s %s", since(r.out.Run.Start), d.Code, d.Node, flag, d.For)
	}
}

// readmit runs the command with the decisions so far. If it asks for another one, the next attempt has that too.
func (r *run) readmit(ctx context.Context, node string) error {
	args := []string{"node", "readmit", node, "--yes"}
	for _, d := range r.out.Run.Decisions {
		if d.Node == node {
			args = append(args, answers()[d.Code], d.For)
		}
	}
	err := r.lab.Operate(ctx, node, args...)
	for code, flag := range answers() {
		if err != nil && strings.Contains(err.Error(), flag) {
			r.decide(node, code)
		}
	}
	return err
}
