package agent

import (
	"maps"
	"slices"

	"healer/config"
	"healer/internal/agent/schedule"
	"healer/internal/data/migration/agreed"
	"healer/planner"
)

// nodesWithCurrentSchema returns the nodes whose schema has been read and lacks no change that Healer could apply to it.
func nodesWithCurrentSchema(q agreed.Question, d agreed.Decision) []string {
	return slices.DeleteFunc(slices.Collect(maps.Keys(q.Now)), func(node string) bool {
		return slices.ContainsFunc(d.Works, func(w agreed.Work) bool {
			return slices.ContainsFunc(w.Targets, func(l agreed.TargetWork) bool { return l.Node == node })
		})
	})
}

// postponeReadmission delays the readmission of a node whose replication slots were dropped during its absence, until it has
// received the schema changes that it missed. A readmission first bars the node, and a barred node gets no schema changes, so
// its rows could not be compared.
func (s *scheduler) postponeReadmission(w planner.World, d planner.Decision) {
	var ready []string
	if nodes := s.schemaCurrent.Load(); nodes != nil {
		ready = *nodes
	}
	followers, _ := w.SchemaRoles()
	i := slices.IndexFunc(d.Cases, func(c planner.Case) bool {
		node := c.Trigger.Node
		return c.Readmit && c.Refusal.Parted() && c.Refusal.Node != node && slices.Contains(followers, node) && !slices.Contains(ready, node)
	})
	if s.table.Yields(schedule.Readmission, schedule.SchemaBehind, i >= 0 && s.cfg.Schema.Heal == config.HealSchema, w.Now) {
		d.Cases[i].Readmit = false
	}
}
