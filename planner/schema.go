package planner

import (
	"fmt"
	"slices"
	"strings"

	"healer/events"
	"healer/topology"
)

// Schema is the kind of plan that applies the schema changes made on its Node to the other nodes.
const Schema Kind = "schema"

// Additional kinds of steps for a Schema plan, which also uses reserve, schema, catch_up, copy, remove and release.
const (
	// StepValues copies the values of new and converted columns from the node on which the change was made.
	StepValues StepKind = "values"
	// StepBuild creates the indexes and constraints on Node's tables, once their rows have arrived.
	StepBuild StepKind = "build"
)

// SchemaWork is what there is to do about the schema changes of one node.
type SchemaWork struct {
	Followers []SchemaFollower
	// Sound are the healthy nodes, whose links the plan covers.
	Sound []string
	// Rows is set if the table changes also require work on links and rows.
	Rows bool
}

// SchemaFollower is a node with the statements that it still has to run, grouped by step.
type SchemaFollower struct {
	Node               string
	Shape, Build, Drop []string
}

// Trigger returns the trigger for the plan. Different work gives a different plan ID, so an approval covers
// only these statements.
func (s SchemaWork) Trigger(author string) Trigger {
	words := slices.Clone(s.Sound)
	for _, f := range s.Followers {
		words = slices.Concat(words, []string{f.Node}, f.Shape, f.Build, f.Drop)
	}
	return Trigger{Kind: Schema, Node: author, Incarnation: events.Hash(words...), Schema: &s}
}

// SchemaRoles returns the nodes that may receive schema changes (followers), and those of them that changes may also be copied
// from (sound). A node to which Healer has disabled the subscriptions, or that has diverged, is not sound, because an object that
// it lacks must not be taken for a DROP. A node without subscriptions is in neither list: it has been removed from the mesh, or
// is being restored.
func (w World) SchemaRoles() (followers, sound []string) {
	for _, n := range w.Observation.Nodes {
		_, blocked := n.Blocked()
		state := w.State(n.Name)
		if !n.Reachable || n.InRecovery || blocked || n.Engine != "" || w.Observation.Rebuilding(n.Name) || state != StateUp && state != StateReturning {
			continue
		}
		if len(n.Subscriptions) == 0 || slices.Contains(w.Orders.Policy.Maintenance, n.Name) {
			continue
		}
		followers = append(followers, n.Name)
		if !w.Fenced(n.Name) && !w.Replaced(n.Name) && !w.Unproven(n.Name) {
			sound = append(sound, n.Name)
		}
	}
	return followers, sound
}

// SchemaCase plans for a trigger of kind Schema. A pause of any node involved applies, except that links which were taken over
// are always handed back. Once all statements have run, the remaining work needs no further approval.
func (w World) SchemaCase(t Trigger) Case {
	pol, id := w.Orders.Policy, t.PlanID(w.Observation.Cluster)
	pol.Paused = slices.ContainsFunc(w.Orders.Paused, func(node string) bool { return node == "" || slices.Contains(t.Schema.nodes(), node) })
	if len(w.Orders.Approved[id]) > 0 || len(t.Schema.Followers) == 0 {
		pol.Approved = []string{id}
	}
	if len(t.Schema.Followers) == 0 && SchemaBegun(w.Observation, t.Schema.Sound) {
		pol.Paused = false
	}
	c := Case{Trigger: t}
	c.Plan, c.Refusal = Make(t, w.Observation, pol)
	c.Run = w.acts() && c.Refusal == nil && !c.Plan.Empty()
	return c
}

// SchemaBegun reports whether a Schema plan has taken over a link between the nodes.
func SchemaBegun(obs topology.Observation, nodes []string) bool {
	return slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		return slices.Contains(nodes, n.Name) && slices.ContainsFunc(n.Subscriptions, func(sub topology.Subscription) bool {
			return sub.Takeover.Cause == topology.CauseSchema && slices.Contains(nodes, sub.Provider)
		})
	})
}

func (s SchemaWork) nodes() []string {
	all := slices.Clone(s.Sound)
	for _, f := range s.Followers {
		all = append(all, f.Node)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// makeSchema orders the work so that nothing is dropped, and no constraint is made, before the rows have arrived.
func makeSchema(p Plan, t Trigger, _ topology.Observation, _ Policy) (Plan, *Refusal) {
	s := t.Schema
	if s == nil || len(s.Followers) == 0 && !s.Rows {
		return p, nil
	}
	p.Fenced, p.Survivors = true, slices.DeleteFunc(s.nodes(), func(n string) bool { return n == p.Node })
	var after []string
	one := func(k StepKind, before, then string) { after = []string{p.add(k, p.Node, "", after, before, then)} }
	each := func(k StepKind, before string, statements func(SchemaFollower) []string) {
		var ids []string
		for _, f := range s.Followers {
			if sql := statements(f); len(sql) > 0 {
				ids = append(ids, p.add(k, f.Node, "", after, before, listed(sql)))
			}
		}
		if len(ids) > 0 {
			after = ids
		}
	}
	if slices.ContainsFunc(s.Followers, func(f SchemaFollower) bool { return len(f.Shape)+len(f.Build) > 0 }) {
		one(StepReserve, "new sequences may generate the same values on all nodes", "new sequences generate different values on each node")
	}
	each(StepSchema, "the node lacks schema changes from "+p.Node, func(f SchemaFollower) []string { return f.Shape })
	if s.Rows {
		one(StepCatchUp, "row changes for both the old and the new table definitions may be in transit", "the row changes that were in transit have arrived")
		one(StepCopy, "new tables may not be replicated", "new tables are published and subscribed, and have their rows")
		one(StepValues, "each node may have computed its own column values", "new and converted columns have the same values everywhere")
	}
	each(StepBuild, "the rows have arrived", func(f SchemaFollower) []string { return f.Build })
	each(StepRemove, "the rows have arrived, and what is dropped can be saved", func(f SchemaFollower) []string { return f.Drop })
	if s.Rows {
		one(StepRelease, "all nodes have the same table definitions", "no row change for an old table definition is in transit, "+
			"and the schema change is no longer recorded as unfinished")
	}
	return p, nil
}

// maxListedBytes limits the SQL shown in a step, because plans are published in events.
const maxListedBytes = 2000

// listed formats as many statements as fit, one per line.
func listed(statements []string) string {
	var lines []string
	size := 0
	for i, sql := range statements {
		size += len(sql)
		if size > maxListedBytes {
			lines = append(lines, fmt.Sprintf("and %d more statements: healer schema diff shows all", len(statements)-i))
			break
		}
		lines = append(lines, sql+";")
	}
	return strings.Join(lines, "\n       ")
}
