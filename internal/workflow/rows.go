package workflow

import (
	"context"
	"slices"

	"healer/config"
	"healer/internal/data/repair/repairs"
	"healer/internal/workflow/member"
	"healer/internal/workflow/recovery"
	"healer/planner"
	"healer/topology"
)

// Rows makes a recovery close its gaps by copying rows, even if a slot still has the transactions.
type Rows struct {
	Config *config.Config
	// Among are the survivors that take part.
	Among []string
	// Repair authorizes the writes and saves the replaced rows. Compare runs the comparisons.
	Repair  *repairs.Repair
	Compare recovery.Comparer
}

// Job plans such a recovery of a lost node.
func (r *Rows) Job(lost string, obs topology.Observation) (Job, *planner.Refusal) {
	t := planner.Trigger{Kind: planner.Recovery, Node: lost, Incarnation: "by hand", Lost: []string{lost}}
	p, refusal := r.plan(t, obs)
	return Job{Plan: p, Trigger: t, Observation: obs, Rows: r}, refusal
}

// plan calls the planner with an observation reduced to the participating nodes, and without the slots that
// transactions could be read from.
func (r *Rows) plan(t planner.Trigger, obs topology.Observation) (planner.Plan, *planner.Refusal) {
	t.Lost = []string{t.Node}
	obs.Nodes = slices.DeleteFunc(slices.Clone(obs.Nodes), func(n topology.NodeState) bool {
		return n.Name != t.Node && !slices.Contains(r.Among, n.Name)
	})
	for i, n := range obs.Nodes {
		obs.Nodes[i].Slots = slices.DeleteFunc(slices.Clone(n.Slots), func(s topology.Slot) bool {
			return s.Kind == topology.SlotRecovery || s.Kind == topology.SlotClone
		})
	}
	policy := member.Allowed(r.Config)
	policy.Rows = true
	policy.Quorum = "" // an operator's comparison needs no majority of the nodes
	return planner.Make(t, obs, policy)
}

// CompareTables runs only the comparison with which the job would begin. It changes nothing beyond what job.Rows.Compare does.
func CompareTables(ctx context.Context, env Env, job Job) error {
	return open(env, job).recovery().CompareTables(ctx, job.Plan)
}
