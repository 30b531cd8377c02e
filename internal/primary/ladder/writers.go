package ladder

import (
	"slices"
	"time"

	"healer/planner"
	"healer/topology"
)

// WorkersTurn is how long a link between writers is left to its apply worker, which may only lack another link's changes.
const WorkersTurn = 15 * time.Second

// AmongWriters is Step for a mesh in which all nodes take writes. Only the second remedy is safe there: the sessions of
// the first may be writers, and a rebuild would lose a node's own rows. A plan that has failed is not repeated, because
// the status of a link that is left alone says best what an operator has to do.
func (l *Ladder) AmongWriters(in Input) (cases []planner.Case) {
	w := in.World
	for _, in.Primary = range w.Observation.Names() {
		stopped := slices.DeleteFunc(in.stopped(), func(f topology.Flow) bool {
			return f.Cause.Kind != topology.CauseApplyError || w.Now.Sub(f.Since) < WorkersTurn
		})
		if len(stopped) == 0 || !w.Orders.Policy.HealLinks || !in.inMesh(in.Primary) {
			continue
		}
		if c := in.apply(stopped); c.Plan.ID != l.failedPlans[in.Primary] {
			cases = append(cases, *c)
		}
	}
	return cases
}
