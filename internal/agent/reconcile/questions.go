package reconcile

import (
	"context"
	"time"

	"healer/control"
	"healer/executor"
	"healer/internal/agent/questions"
	"healer/internal/data/unique/duplicate"
	"healer/internal/workflow"
	"healer/internal/workflow/linkheal"
	"healer/planner"
	"healer/topology"
)

// answerQuestions starts a plan for the first operator's choice that can run now. A choice whose questions have changed
// in the meantime never runs, and expires.
func (s *Scheduler) answerQuestions(ctx context.Context, w planner.World) {
	for _, e := range s.Orders.Control.Active(w.Now) {
		if e.Kind != control.Choice {
			continue
		}
		chosen := control.PlanOf(e.Subject)
		open := questions.ChoicesIn(w.Observation).Named(chosen.ID)
		c := w.ChoiceCase(chosen.Node, chosen.ID)
		// A choice for stopped links may have no links yet: after each attempt it takes a while to see that a link has
		// stopped again.
		if open == nil || open.Tables == nil && len(c.Plan.Links) == 0 {
			continue
		}
		if !c.Run || ctx.Err() != nil || !s.Table.Begin(c.Plan, nil, w.Now) {
			continue
		}
		job := s.job(c.Trigger, c.Plan, w.Observation)
		job.KeepIn = open.Tables
		s.Go(func() { s.runChoice(ctx, e, job) })
		return
	}
}

// runChoice runs the plan for a choice. It then ends the operator's order, unless another attempt may get further.
func (s *Scheduler) runChoice(ctx context.Context, e control.Entry, job workflow.Job) {
	s.Log.Info("an operator has chosen which node's duplicate rows to keep",
		"node", job.Trigger.Asked.Keep, "tables", job.KeepIn, "by", e.By, "reason", e.Reason)
	out := workflow.Run(ctx, s.RunEnv, job)
	if ctx.Err() == nil && out.State != executor.Yielded && !out.Replan {
		e.Ended = true
		if _, err := s.Orders.Control.Set(e, time.Now()); err != nil {
			s.Log.Warn("cannot record that the operator's choice between duplicate rows has been carried out",
				"error", err)
		}
	}
	s.Table.Ended(job.Plan, out.Outcome, time.Now())
	s.Passes.Now()
}

// publishQuestions publishes the new questions, and returns which of the current duplicates have been published.
func (s *Scheduler) publishQuestions(obs topology.Observation, published map[string]bool) map[string]bool {
	open := map[string]bool{}
	for _, n := range obs.Nodes {
		for _, d := range n.Duplicates {
			open[d.ID()] = published[d.ID()]
		}
	}
	for _, d := range questions.AskedIn(obs) {
		if !open[d.ID()] {
			s.Reporter.Refusal(questions.PlanOf(obs.Cluster, d), new(linkheal.Question(d)))
		}
		open[d.ID()] = true
	}
	return open
}

// ReviewQuestions publishes the questions about duplicates. If an application has made one unnecessary by changing or
// deleting a row, it hands the duplicate back to automatic resolution. Without questions it queries no server.
func (s *Scheduler) ReviewQuestions(ctx context.Context, w planner.World) error {
	s.published = s.publishQuestions(w.Observation, s.published)
	obs := w.Observation
	policy := w.Orders.Policy
	if policy.Mode == planner.ModeObserve || len(w.Orders.Paused) > 0 {
		return nil
	}
	if err := s.forgetPassed(ctx, obs); err != nil || !policy.HealLinks {
		return err
	}
	asked := questions.AskedIn(obs)
	if len(asked) == 0 {
		return nil
	}
	t := planner.Trigger{Kind: planner.Link, Node: s.Node, Lost: w.Lost()}
	p, _ := planner.Make(t, obs, policy)
	if p.Empty() {
		return nil
	}
	verdicts, err := workflow.Foresee(ctx, s.RunEnv, s.job(t, p, obs))
	var answered []topology.Duplicate
	for _, v := range verdicts {
		if v.State == topology.DuplicateAsked && v.Outcome != duplicate.Ask && v.Outcome != duplicate.Away {
			v.State = topology.DuplicateOpen
			v.Referenced = nil
			answered = append(answered, v.Duplicate)
		}
	}
	if err != nil || len(answered) == 0 {
		return err
	}
	defer s.Passes.Now()
	return s.Engine.MarkDuplicates(ctx, p.Survivors[0], answered, nil)
}

// forgetPassed removes the marks (records on the servers) which say that a subscription is stopped at a duplicate that
// an operator must decide, if the subscription has since got past that duplicate.
func (s *Scheduler) forgetPassed(ctx context.Context, obs topology.Observation) error {
	for _, n := range obs.Nodes {
		for _, sub := range n.Subscriptions {
			if sub.Asked == 0 || sub.Undecided() || sub.TakenOver() {
				continue
			}
			if err := s.Engine.MarkAsked(ctx, n.Name, sub, 0); err != nil {
				return err
			}
		}
	}
	return nil
}
