package doctor

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/internal/command/reach"
	"healer/internal/data/sequences"
	"healer/topology"
)

// sharedSequences are those that give the same numbers on two nodes. The remedy has to name every node, so all must
// be readable.
func sharedSequences(ctx context.Context, r *reach.Cluster, obs topology.Observation) (out []problem) {
	if slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		_, blocked := n.Blocked()
		return blocked || !n.Reachable || obs.Rebuilding(n.Name)
	}) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, extraWithin)
	defer cancel()
	var found []sequences.Collision
	job, err := sequences.JobOf(ctx, r.Engine, r.Servers, obs.Nodes[0].Name)
	if err == nil {
		found, err = sequences.Collisions(ctx, job)
	}
	if err != nil {
		return []problem{{Code: "not_asked", Severity: warning, Detail: "the sequences were not compared: " + err.Error(), Remedy: "healer doctor, again"}}
	}
	for _, c := range found {
		out = append(out, problem{
			Code: "sequence_shared", Severity: warning, Remedy: strings.Join(sequences.Remedy(c), "\n"),
			Detail: fmt.Sprintf("sequence %s gives the same numbers on %s and %s: if both insert, their rows collide", c.Sequence, c.Nodes[0], c.Nodes[1]),
		})
	}
	return out
}

// growth: a single server is no mesh yet, and agents learn of an added or dropped node only when they start.
func growth(r reading) (out []problem) {
	if len(r.obs.Nodes) == 1 {
		out = append(out, problem{Code: "single_node", Severity: info, Detail: "one server is no mesh yet", Remedy: "healer node add NAME --dsn DSN --dry-run"})
	}
	for _, agent := range slices.Sorted(maps.Keys(r.agents)) {
		var known []string
		for _, n := range r.agents[agent].Nodes {
			known = append(known, n.Name)
		}
		if slices.Sort(known); len(known) > 0 && !slices.Equal(known, r.obs.Names()) {
			out = append(out, problem{
				Code: "agent_file", Severity: warning, Remedy: "copy the current file to its host, then: systemctl restart healer-agent",
				Detail: fmt.Sprintf("the agent of %s watches %s, but this file has %s", agent, strings.Join(known, ", "), strings.Join(r.obs.Names(), ", ")),
			})
		}
	}
	return out
}
