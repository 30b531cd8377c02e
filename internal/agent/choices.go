package agent

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/api"
	"healer/control"
	"healer/events"
	"healer/executor"
	"healer/internal/agent/schedule"
	"healer/internal/workflow"
	"healer/planner"
	"healer/topology"
)

// choice is a set of open questions about duplicates that an operator can answer together, as with healer link heal --keep.
type choice struct {
	api.Choice
	// tables corresponds to the --table flag of that command.
	tables []topology.TableName
}

// choices are the open choices. There is one for each table with questions. If a question has stopped a link, there is also one
// that covers all tables, because the server's record of why the subscription has stopped does not name the table.
type choices struct {
	ofTable map[topology.TableName]*choice
	ofLinks *choice
}

// choicesIn returns the open choices. The id of each is a hash of its questions, so an answer can never apply to questions that
// the operator has not seen.
func choicesIn(obs topology.Observation) choices {
	all, whole := choices{ofTable: map[topology.TableName]*choice{}}, &choice{}
	for _, d := range askedIn(obs) {
		if all.ofTable[d.Table] == nil {
			all.ofTable[d.Table] = &choice{Choice: api.Choice{Table: d.Table.String()}, tables: []topology.TableName{d.Table}}
		}
		all.ofTable[d.Table].add(d.ID(), d.Nodes[:]...)
		whole.add(d.ID(), d.Nodes[:]...)
	}
	for _, n := range obs.Nodes {
		for _, sub := range n.Subscriptions {
			if sub.Undecided() && sub.Provider != "" {
				whole.add(fmt.Sprint(n.Name, " ", sub.Name, " ", sub.Asked), sub.Provider, n.Name)
				all.ofLinks = whole
			}
		}
	}
	return all
}

func (c *choice) add(question string, nodes ...string) {
	c.ID, c.Questions = events.Hash(c.ID, question), c.Questions+1
	c.Nodes = slices.Compact(slices.Sorted(slices.Values(append(c.Nodes, nodes...))))
}

// named returns the open choice with that id, or nil.
func (all choices) named(id string) *choice {
	for _, c := range all.ofTable {
		if c.ID == id {
			return c
		}
	}
	if all.ofLinks != nil && all.ofLinks.ID == id {
		return all.ofLinks
	}
	return nil
}

// keep handles an operator's command that says which node's rows to keep.
func (c *controller) keep(r api.SteerRequest, now time.Time) (commandResult, error) {
	if r.Node == "" || r.Choice == "" {
		return commandResult{}, commandFault("bad_request", "take the value of `choice` from the refusal in the agent's status", "give both `node` and `choice`")
	}
	w := c.observer.last()
	open := choicesIn(w.Observation).named(r.Choice)
	switch {
	case open == nil:
		return commandResult{}, commandFault("questions_changed", "run healer status to see the duplicates that are open now",
			"the duplicate rows that wait for a decision have changed, or the decision has already been made")
	case !slices.Contains(open.Nodes, r.Node):
		return commandResult{}, commandFault("bad_request", "name one of "+strings.Join(open.Nodes, ", "), "none of these duplicate rows comes from node %q", r.Node)
	}
	for _, e := range c.control.Active(now) {
		if earlier := control.PlanOf(e.Subject); e.Kind == control.Choice && earlier.ID == r.Choice && earlier.Node != r.Node {
			return commandResult{}, commandFault("already_chosen", "see `healer status`", "an operator has already chosen to keep the rows of %s", earlier.Node)
		}
	}
	if refusal := w.ChoiceCase(r.Node, r.Choice).Refusal; refusal != nil {
		return commandResult{}, commandFault(string(refusal.Reason), refusal.Remedy, "%s", refusal.Why)
	}
	expires := now.Add(schedule.MaxWait(schedule.OperatorChoice, schedule.RunningLinkPlan)).UTC()
	return commandResult{
		[]control.Entry{{Kind: control.Choice, Subject: control.Plan{Node: r.Node, ID: r.Choice}.Subject(), Until: expires}},
		fmt.Sprintf("chosen: of the duplicates in %s, the rows of %s are kept; the others are saved and then replaced", cmp.Or(open.Table, "all tables"), r.Node),
	}, nil
}

// answerQuestions starts a plan for the first operator's choice that can run now. A choice whose questions have changed in the
// meantime never runs, and expires.
func (s *scheduler) answerQuestions(ctx context.Context, w planner.World) {
	for _, e := range s.orders.control.Active(w.Now) {
		if e.Kind != control.Choice {
			continue
		}
		chosen := control.PlanOf(e.Subject)
		open, c := choicesIn(w.Observation).named(chosen.ID), w.ChoiceCase(chosen.Node, chosen.ID)
		// A choice for stopped links may have no links yet: after each attempt it takes a while to see that a link has stopped
		// again.
		if open == nil || open.tables == nil && len(c.Plan.Links) == 0 || !c.Run || ctx.Err() != nil || !s.table.Begin(c.Plan, nil, w.Now) {
			continue
		}
		job := s.job(c.Trigger, c.Plan, w.Observation)
		job.KeepIn = open.tables
		s.background.Go(func() { s.runChoice(ctx, e, job) })
		return
	}
}

// runChoice runs the plan for a choice. It then ends the operator's order, unless another attempt may get further.
func (s *scheduler) runChoice(ctx context.Context, e control.Entry, job workflow.Job) {
	s.log.Info("an operator has chosen which node's duplicate rows to keep", "node", job.Trigger.Asked.Keep, "tables", job.KeepIn, "by", e.By, "reason", e.Reason)
	out := workflow.Run(ctx, s.runEnv, job)
	if ctx.Err() == nil && out.State != executor.Yielded && !out.Replan {
		e.Ended = true
		if _, err := s.orders.control.Set(e, time.Now()); err != nil {
			s.log.Warn("cannot record that the operator's choice between duplicate rows has been carried out", "error", err)
		}
	}
	s.table.Ended(job.Plan, out.Outcome, time.Now())
	s.passes.now()
}
