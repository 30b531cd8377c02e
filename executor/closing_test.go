package executor_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"healer/events"
	"healer/executor"
	"healer/internal/rules/runend"
	"healer/planner"
	"healer/topology"
)

// returns is a step that is never done beforehand, and ends with an error or none.
type returns struct {
	doesNothing
	conflicts int64
	err       error
}

func (r returns) Apply(context.Context, planner.Plan, planner.Step) (executor.Result, error) {
	return executor.Result{Figures: map[string]int64{executor.FigureConflicts: r.conflicts}}, r.err
}

// Each run that is published as started is closed, and a link that has not stopped is not healed by a run that did nothing.
func TestEventsOfARunWithOneStep(t *testing.T) {
	t.Parallel()
	taken := topology.Flows{{Provider: "n1", Subscriber: "n2", State: topology.FlowFailing}}
	stalled := slices.Clone(taken)
	stalled[0].Since = time.Unix(1, 0)
	busy := topology.Faultf(topology.Conflict, "lock_held", "another agent is at work")
	begun := []events.Kind{events.RecoveryPlanned, events.RecoveryStarted, events.RecoveryStep}
	for name, c := range map[string]struct {
		plan  planner.Kind
		step  planner.StepKind
		links topology.Flows
		does  returns
		want  []events.Kind
	}{
		"comparison":                 {planner.Rejoin, planner.StepCompare, nil, returns{}, append(begun, runend.Kind)},
		"stalled link":               {planner.Link, planner.StepSettle, stalled, returns{}, append(begun, events.LinkHealed)},
		"stalled, healed by another": {planner.Link, planner.StepSettle, stalled, returns{err: runend.ErrAlready}, []events.Kind{events.RecoveryPlanned, events.RecoveryStep}},
		"taken over by a rejoin":     {planner.Link, planner.StepSettle, taken, returns{err: busy}, nil},
		"handed back by a rejoin":    {planner.Link, planner.StepSettle, taken, returns{err: runend.ErrAlready}, nil},
		"finished for a rejoin":      {planner.Link, planner.StepSettle, taken, returns{}, append(begun, runend.Kind)},
		"finished with a duplicate":  {planner.Link, planner.StepSettle, taken, returns{conflicts: 1}, append(begun, events.LinkHealed)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var got kindsInOrder
				b := newBench(t, newMesh(1, 1, 1), &bus{}, "n1", func(cfg *executor.Config) {
					cfg.Publisher = &got
					cfg.Handlers[c.step] = c.does
				})
				b.exec.Run(t.Context(), planner.Plan{
					ID: "p", Kind: c.plan, Cluster: "app", Node: "n2", Fenced: true, Links: c.links, Steps: []planner.Step{{ID: "s", Kind: c.step, Node: "n2"}},
				})
				if d := cmp.Diff(c.want, []events.Kind(got)); d != "" {
					t.Errorf("events (-want +got):\n%s", d)
				}
			})
		})
	}
}

type kindsInOrder []events.Kind

func (k *kindsInOrder) Publish(e events.Event) error {
	*k = append(*k, e.Kind())
	return nil
}
