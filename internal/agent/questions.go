package agent

import (
	"context"
	"fmt"
	"slices"
	"time"

	"healer/api"
	"healer/events"
	"healer/internal/agent/schedule"
	"healer/internal/data/unique/duplicate"
	"healer/internal/workflow"
	"healer/internal/workflow/linkheal"
	"healer/planner"
	"healer/topology"
)

const (
	// questionsEvery is the minimum pause between two reviews of the open questions. If a review is slow, the pause is ten
	// times as long as it took.
	questionsEvery = 5 * time.Second
	// questionsLimit is the timeout of one review.
	questionsLimit = time.Minute
	// shownQuestions is the maximum number of questions in the status.
	shownQuestions = 100

	undecided = "duplicate_undecided"
)

// watchQuestions publishes the questions about duplicates that need an operator's choice. If an application has made a question
// unnecessary by changing or deleting one of the rows, it hands the duplicate back to automatic resolution. While there are no
// questions it queries no server.
func (s *scheduler) watchQuestions(ctx context.Context) {
	published := map[string]bool{}
	for pause := questionsEvery; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		began, w := time.Now(), s.observer.last()
		if s.acts.Load() {
			published = s.publishQuestions(w.Observation, published)
			if err := s.reviewQuestions(ctx, w); err != nil && ctx.Err() == nil {
				s.log.Warn("cannot check the duplicate rows that wait for an operator's decision", "error", err)
			}
		}
		pause = max(questionsEvery, 10*time.Since(began))
	}
}

func askedIn(obs topology.Observation) []topology.Duplicate {
	return slices.DeleteFunc(obs.Duplicates(), func(d topology.Duplicate) bool { return d.State != topology.DuplicateAsked })
}

// planOfQuestion returns a pseudo plan for a question's event. Its id is the same on every agent, so that the stream stores the
// event only once.
func planOfQuestion(cluster string, d topology.Duplicate) planner.Plan {
	return planner.Plan{ID: events.Hash(cluster, d.ID()), Kind: planner.Link, Cluster: cluster, Node: d.Nodes[1]}
}

// publishQuestions publishes the new questions, and returns which of the current duplicates have been published.
func (s *scheduler) publishQuestions(obs topology.Observation, published map[string]bool) map[string]bool {
	open := map[string]bool{}
	for _, n := range obs.Nodes {
		for _, d := range n.Duplicates {
			open[d.ID()] = published[d.ID()]
		}
	}
	for _, d := range askedIn(obs) {
		if !open[d.ID()] {
			s.reporter.publishRefusal(planOfQuestion(obs.Cluster, d), new(linkheal.Question(d)))
		}
		open[d.ID()] = true
	}
	return open
}

func (s *scheduler) reviewQuestions(ctx context.Context, w planner.World) error {
	ctx, cancel := context.WithTimeout(ctx, questionsLimit)
	defer cancel()
	obs, policy := w.Observation, w.Orders.Policy
	if policy.Mode == planner.ModeObserve || len(w.Orders.Paused) > 0 {
		return nil
	}
	if err := s.forgetPassed(ctx, obs); err != nil || !policy.HealLinks {
		return err
	}
	asked := askedIn(obs)
	if len(asked) == 0 {
		return nil
	}
	t := planner.Trigger{Kind: planner.Link, Node: s.node, Lost: w.Lost()}
	p, _ := planner.Make(t, obs, policy)
	if p.Empty() {
		return nil
	}
	verdicts, err := workflow.Foresee(ctx, s.runEnv, s.job(t, p, obs))
	var answered []topology.Duplicate
	for _, v := range verdicts {
		if v.State == topology.DuplicateAsked && v.Outcome != duplicate.Ask && v.Outcome != duplicate.Away {
			v.State, v.Referenced = topology.DuplicateOpen, nil
			answered = append(answered, v.Duplicate)
		}
	}
	if err != nil || len(answered) == 0 {
		return err
	}
	defer s.passes.now()
	return s.engine.MarkDuplicates(ctx, p.Survivors[0], answered, nil)
}

// forgetPassed removes the marks (records on the servers) which say that a subscription is stopped at a duplicate that an
// operator must decide, if the subscription has since got past that duplicate.
func (s *scheduler) forgetPassed(ctx context.Context, obs topology.Observation) error {
	for _, n := range obs.Nodes {
		for _, sub := range n.Subscriptions {
			if sub.Asked == 0 || sub.Undecided() || sub.TakenOver() {
				continue
			}
			if err := s.engine.MarkAsked(ctx, n.Name, sub, 0); err != nil {
				return err
			}
		}
	}
	return nil
}

// refusalsOf returns the refusals of plans, and the questions about duplicates that are recorded on the servers. Using those
// marks lets every agent show a question, even between two attempts or right after its start.
func refusalsOf(table *schedule.Table, obs topology.Observation) []api.Refusal {
	refusals := table.Refusals()
	if !slices.ContainsFunc(refusals, func(r api.Refusal) bool { return r.Reason == undecided }) {
		refusals = append(refusals, stoppedAtQuestions(obs, table.LastStop(undecided))...)
	}
	open := choicesIn(obs)
	for i, r := range refusals {
		if r.Reason == undecided && open.ofLinks != nil {
			refusals[i].Choice = &open.ofLinks.Choice
		}
	}
	return append(refusals, markedRows(obs, open)...)
}

// stoppedAtQuestions returns a refusal for each link that is stopped at an open question. If last is not nil, it is returned
// instead, because it names the rows.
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
					Why: fmt.Sprintf("replication from %s to %s has stopped at two duplicate rows: an operator must choose which one to keep", sub.Provider, n.Name),
				})
			}
		}
	}
	return out
}

// markedRows returns refusals for the questions that stop no link, and for the duplicates that are still being combined.
func markedRows(obs topology.Observation, open choices) (refusals []api.Refusal) {
	const list = "healer link heal --dry-run"
	all, asked := obs.Duplicates(), askedIn(obs)
	for _, d := range asked[:min(len(asked), shownQuestions)] {
		r := schedule.Shown(planOfQuestion(obs.Cluster, d), linkheal.Question(d))
		r.Choice = &open.ofTable[d.Table].Choice
		refusals = append(refusals, *r)
	}
	if more := len(asked) - shownQuestions; more > 0 {
		why := fmt.Sprintf("%d more duplicates are waiting for an operator's decision", more)
		refusals = append(refusals, api.Refusal{Subject: asked[shownQuestions].Nodes[1], Reason: undecided, Why: why, Remedy: list})
	}
	if busy := slices.DeleteFunc(all, func(d topology.Duplicate) bool { return d.State == topology.DuplicateAsked }); len(busy) > 0 {
		refusals = append(refusals, api.Refusal{
			Subject: busy[0].Nodes[1], Reason: string(topology.CauseDuplicateKey), Wait: true, Remedy: list,
			Why: fmt.Sprintf("%d duplicates are not yet resolved on all nodes, for example: %s", len(busy), busy[0]),
		})
	}
	return refusals
}
