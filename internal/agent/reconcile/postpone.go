package reconcile

import (
	"errors"
	"slices"

	"healer/config"
	"healer/internal/agent/schedule"
	"healer/internal/primary"
	"healer/planner"
	"healer/topology"
)

// postponeReadmission delays the readmission of a node whose replication slots were dropped during its absence, until
// it has received the schema changes that it missed. A readmission first bars the node, and a barred node gets no
// schema changes, so its rows could not be compared.
func (s *Scheduler) postponeReadmission(w planner.World, d planner.Decision) {
	var ready []string
	if nodes := s.schemaCurrent.Load(); nodes != nil {
		ready = *nodes
	}
	followers, _ := w.SchemaRoles()
	i := slices.IndexFunc(d.Cases, func(c planner.Case) bool {
		node := c.Trigger.Node
		parted := c.Readmit && c.Refusal.Parted() && c.Refusal.Node != node
		return parted && slices.Contains(followers, node) && !slices.Contains(ready, node)
	})
	behind := i >= 0 && s.Config.Schema.Heal == config.HealSchema
	if s.Table.Yields(schedule.Readmission, schedule.SchemaBehind, behind, w.Now) {
		d.Cases[i].Readmit = false
	}
}

// postponeComparisonPlans keeps the plans that only compare rows from running in this pass of the reconcile loop. Other
// plans for nodes still run, because the schema change may be waiting for them.
func postponeComparisonPlans(d planner.Decision) {
	for i, c := range d.Cases {
		d.Cases[i].Run = c.Run && !onlyCompares(c.Plan)
	}
}

func onlyCompares(p planner.Plan) bool {
	return !slices.ContainsFunc(p.Steps, func(s planner.Step) bool { return s.Kind != planner.StepCompare })
}

var errGapFirst = errors.New("the comparison is put off, because a node lacks further transactions of a lost node")

// newGap returns errGapFirst if a gap has opened or grown since a comparison was planned, as when an agent applies its
// store. Apply workers may wait for that gap, the comparison for them, and the recovery for the comparison.
func newGap(planned topology.Observation, now planner.World) error {
	then := now
	then.Observation = planned
	for _, origin := range now.Observation.Names() {
		for _, n := range now.Observation.Nodes {
			_, fenced := n.FenceOf(origin)
			lacks := primary.Missing(now, n.Name, origin)
			if fenced && lacks != "" && lacks != primary.Missing(then, n.Name, origin) {
				return errGapFirst
			}
		}
	}
	return nil
}

// postponeNewLinkPlans keeps link plans from starting in this pass of the reconcile loop. A plan that has already taken
// over a subscription still runs, because the schema change may be waiting for that link.
func postponeNewLinkPlans(obs topology.Observation, d planner.Decision) {
	for i, c := range d.Links {
		d.Links[i].Run = c.Run && slices.ContainsFunc(c.Plan.Links, func(f topology.Flow) bool {
			n, _ := obs.Node(f.Subscriber)
			sub, _ := n.From(f.Provider)
			return sub.TakenOver()
		})
	}
}
