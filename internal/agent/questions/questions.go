// Package questions lists the duplicates that wait for an operator's choice, from the marks in an observation.
package questions

import (
	"fmt"
	"slices"

	"healer/api"
	"healer/events"
	"healer/internal/agent/schedule"
	"healer/internal/workflow/linkheal"
	"healer/planner"
	"healer/topology"
)

const (
	// shownQuestions is the maximum number of questions in the status.
	shownQuestions = 100

	undecided = "duplicate_undecided"
)

// AskedIn returns the duplicates that wait for an operator.
func AskedIn(obs topology.Observation) []topology.Duplicate {
	return slices.DeleteFunc(obs.Duplicates(), func(d topology.Duplicate) bool {
		return d.State != topology.DuplicateAsked
	})
}

// PlanOf returns a pseudo plan for a question's event. Its id is the same on every agent, so that the stream stores the
// event only once.
func PlanOf(cluster string, d topology.Duplicate) planner.Plan {
	return planner.Plan{ID: events.Hash(cluster, d.ID()), Kind: planner.Link, Cluster: cluster, Node: d.Nodes[1]}
}

// Refusals returns the refusals of plans, and the questions about duplicates that are recorded on the servers. Using
// those marks lets every agent show a question, even between two attempts or right after its start.
func Refusals(table *schedule.Table, obs topology.Observation) []api.Refusal {
	refusals := table.Refusals()
	if !slices.ContainsFunc(refusals, func(r api.Refusal) bool { return r.Reason == undecided }) {
		refusals = append(refusals, stoppedAtQuestions(obs, table.LastStop(undecided))...)
	}
	open := ChoicesIn(obs)
	for i, r := range refusals {
		if r.Reason == undecided && open.ofLinks != nil {
			refusals[i].Choice = &open.ofLinks.Choice
		}
	}
	return append(refusals, markedRows(obs, open)...)
}

// stoppedAtQuestions returns a refusal for each link that is stopped at an open question. If last is not nil, it is
// returned instead, because it names the rows.
func stoppedAtQuestions(obs topology.Observation, last *api.Refusal) (out []api.Refusal) {
	for _, n := range obs.Nodes {
		for _, sub := range n.Subscriptions {
			switch {
			case !sub.Undecided():
			case last != nil:
				return []api.Refusal{*last}
			default:
				out = append(out, api.Refusal{
					Subject: n.Name, Reason: undecided, Node: n.Name, Remedy: "run healer link heal to see the rows",
					Why: fmt.Sprintf("replication from %s to %s has stopped at two duplicate rows: "+
						"an operator must choose which one to keep", sub.Provider, n.Name),
				})
			}
		}
	}
	return out
}

// markedRows returns refusals for the questions that stop no link, and for the duplicates that are still being
// combined.
func markedRows(obs topology.Observation, open Choices) (refusals []api.Refusal) {
	const list = "healer link heal --dry-run"
	all := obs.Duplicates()
	asked := AskedIn(obs)
	for _, d := range asked[:min(len(asked), shownQuestions)] {
		r := schedule.Shown(PlanOf(obs.Cluster, d), linkheal.Question(d))
		r.Choice = &open.ofTable[d.Table].Choice
		refusals = append(refusals, *r)
	}
	if more := len(asked) - shownQuestions; more > 0 {
		why := fmt.Sprintf("%d more duplicates are waiting for an operator's decision", more)
		refusals = append(refusals, api.Refusal{
			Subject: asked[shownQuestions].Nodes[1], Reason: undecided, Why: why, Remedy: list,
		})
	}
	busy := slices.DeleteFunc(all, func(d topology.Duplicate) bool { return d.State == topology.DuplicateAsked })
	if len(busy) > 0 {
		refusals = append(refusals, api.Refusal{
			Subject: busy[0].Nodes[1], Reason: string(topology.CauseDuplicateKey), Wait: true, Remedy: list,
			Why: fmt.Sprintf("%d duplicates are not yet resolved on all nodes, for example: %s", len(busy), busy[0]),
		})
	}
	return refusals
}
