package steer

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/api"
	"healer/control"
	"healer/internal/agent/orders"
	"healer/internal/agent/questions"
	"healer/internal/agent/schedule"
	"healer/internal/codes"
	"healer/internal/data/repair/repairs"
	"healer/planner"
)

// orderLimit is how long an approval or an acknowledgement is valid.
const orderLimit = 24 * time.Hour

// maxPause is the longest duration that can be given for a pause.
const maxPause = 30 * 24 * time.Hour

// commandResult is the result of an operator's command: the orders to share with all agents, and a message for the
// operator. The API response includes the last of the orders.
type commandResult struct {
	entries []control.Entry
	answer  string
}

// Steer implements api.Steering.
func (c *Controller) Steer(_ context.Context, verb api.Verb, r api.SteerRequest) (control.Entry, string, error) {
	do, ok := map[api.Verb]func(api.SteerRequest, time.Time) (commandResult, error){
		api.Pause: c.pause, api.Resume: c.resume, api.Approve: c.approve, api.Cancel: c.cancel, api.Ack: c.acknowledge,
		api.Keep:        c.keep,
		api.WaiveQuorum: c.waiveQuorum, api.RequireQuorum: c.requireQuorum,
	}[verb]
	if !ok {
		return control.Entry{}, "", codes.New("verb_unknown").Errorf("the agent does not know the command %q", verb)
	}
	now := time.Now()
	out, err := do(r, now)
	if err != nil {
		return control.Entry{}, "", err
	}
	var last control.Entry
	for _, e := range out.entries {
		e.By = r.By
		e.Reason = r.Reason
		last = e
		if r.DryRun {
			last.At = now.UTC()
			continue
		}
		last, err = c.Control.Set(e, now)
		if err != nil {
			return control.Entry{}, "", notSaved(err)
		}
	}
	return last, out.answer, nil
}

func (c *Controller) pause(r api.SteerRequest, now time.Time) (commandResult, error) {
	length := time.Duration(r.For)
	if err := c.known(r.Node); err != nil {
		return commandResult{}, err
	}
	if length != 0 && (length < time.Second || length > maxPause) {
		return commandResult{}, codes.New("bad_request").
			Remedyf("give a duration between 1s and %s, or omit `for` to pause until healer resume", maxPause).
			Errorf("`for`: pause duration %s is out of range", length)
	}
	e := control.Entry{Kind: control.Pause, Subject: r.Node}
	until := "you run healer resume"
	if length > 0 {
		e.Until = now.Add(length).UTC()
		until = e.Until.Format(time.RFC3339)
	}
	return commandResult{
		[]control.Entry{e},
		fmt.Sprintf("no recovery%s will start until %s; one that is already running will finish", of(r.Node), until),
	}, nil
}

func (c *Controller) resume(r api.SteerRequest, now time.Time) (commandResult, error) {
	if err := c.known(r.Node); err != nil {
		return commandResult{}, err
	}
	if _, on := c.Control.Get(control.Pause, r.Node, now); !on {
		hint := "`healer status` shows what is paused"
		for _, e := range c.Control.Active(now) {
			if e.Kind == control.Pause {
				hint = "the whole cluster is paused: run healer resume"
				if e.Subject != "" {
					hint = fmt.Sprintf("only %s is paused: run healer resume --node %[1]s", e.Subject)
				}
			}
		}
		return commandResult{}, codes.New("not_paused").Remedy(hint).Errorf("healing%s is not paused", of(r.Node))
	}
	return commandResult{
		[]control.Entry{{Kind: control.Pause, Subject: r.Node, Ended: true}},
		"recoveries" + of(r.Node) + " can start again",
	}, nil
}

func (c *Controller) approve(r api.SteerRequest, now time.Time) (commandResult, error) {
	if r.Repair != "" {
		return c.approveRepair(r, now)
	}
	if mode := c.Orders.Policy().Mode; mode != planner.ModeAdvise {
		return commandResult{}, codes.New("mode_"+string(mode)).Remedy("approvals are needed only with mode: advise").
			Errorf("there is nothing to approve in mode %s", mode)
	}
	p, refusal, ok := c.planned(r.Recovery)
	switch {
	case !ok:
		return commandResult{}, unknownRecovery(r.Recovery)
	case refusal != nil && refusal.Reason != planner.ModeAdvises:
		return commandResult{}, codes.New(string(refusal.Reason)).Remedy(refusal.Remedy).
			Errorf("the %s of %s cannot be approved now: %s", p.Kind, p.Node, refusal.Why)
	case p.Empty():
		return commandResult{}, codes.New("nothing_to_do").Errorf("the %s of %s has nothing to do", p.Kind, p.Node)
	case r.Plan != "" && r.Plan != p.Shape():
		return commandResult{}, codes.New("plan_changed").
			Remedyf("to approve the current plan: healer recovery approve %s --plan %s", p.ID, p.Shape()).
			Errorf("the plan has changed since you saw it, and is now: %s", p.Summary())
	}
	return commandResult{[]control.Entry{{
		Kind: control.Approval, Subject: control.Plan{Node: p.Node, ID: p.ID, Shape: p.Shape()}.Subject(),
		Until: now.Add(orderLimit).UTC(),
	}}, "approved: " + p.Summary()}, nil
}

func (c *Controller) cancel(r api.SteerRequest, _ time.Time) (commandResult, error) {
	var node, kind string
	answer := "nothing is running now"
	if past := c.lastRun(r.Recovery); past != nil {
		node = past.Node
		kind = past.Kind
		if past.State == api.RecoveryRunning {
			answer = fmt.Sprintf("the agent of %s is stopping its run", past.Agent)
		}
		byCommand := c.known(past.Agent) != nil
		if byCommand && past.State == api.RecoveryInterrupted && past.Kind != string(planner.Recovery) {
			answer = "the command will stop if it is still running"
		}
		if past.State == api.RecoveryVerified {
			return commandResult{}, codes.New("recovery_over").Remedyf("see `healer recovery show %s`", r.Recovery).
				Errorf("the %s of %s has already finished and is verified", past.Kind, past.Node)
		}
	}
	if p, _, ok := c.planned(r.Recovery); ok {
		node = p.Node
		kind = string(p.Kind)
	}
	if kind == string(planner.Link) {
		return commandResult{}, codes.New("bad_request").Remedy("`healer pause` prevents the next one from starting").
			Errorf("the repair of a replication link cannot be cancelled: its subscription would stay disabled")
	}
	if kind == string(planner.Schema) {
		return commandResult{}, codes.New("bad_request").Remedy("`healer pause` prevents the next one from starting").
			Errorf("a schema change cannot be cancelled: the nodes would be left with different schemas")
	}
	if node == "" {
		return commandResult{}, unknownRecovery(r.Recovery)
	}
	return commandResult{
		[]control.Entry{{Kind: control.Cancellation, Subject: control.Plan{Node: node, ID: r.Recovery}.Subject()}},
		fmt.Sprintf("%s; no new run will start until you run `healer recovery ack --failed %s`, "+
			"or until %s has rejoined", answer, node, node),
	}, nil
}

func (c *Controller) acknowledge(r api.SteerRequest, now time.Time) (commandResult, error) {
	plan := control.Plan{Node: r.Node, ID: r.Recovery}
	switch {
	case (r.Node == "") == (r.Recovery == ""):
		return commandResult{}, codes.New("bad_request").
			Remedy("give the ID of the recovery, or the name of the failed node").
			Errorf("give exactly one of `recovery` and `node`")
	case r.Node != "":
		if err := c.known(r.Node); err != nil {
			return commandResult{}, err
		}
		plan.ID = c.recoveryOfNode(r.Node)
	default:
		if p, _, ok := c.planned(r.Recovery); ok {
			plan.Node = p.Node
		} else if past := c.lastRun(r.Recovery); past != nil {
			plan.Node = past.Node
		}
	}
	if plan.Node == "" {
		return commandResult{}, unknownRecovery(r.Recovery)
	}
	var out commandResult
	for _, e := range c.Orders.Cancellations(plan.Node) {
		plan.ID = control.PlanOf(e.Subject).ID
		out.entries = append(out.entries, control.Entry{Kind: e.Kind, Subject: e.Subject, Ended: true})
	}
	if plan.ID == "" {
		return commandResult{}, codes.New("nothing_to_acknowledge").
			Errorf("there is no failed or cancelled recovery of %s", plan.Node)
	}
	out.entries = append(out.entries, control.Entry{
		Kind: control.Acknowledgement, Subject: plan.Subject(), Until: now.Add(orderLimit).UTC(),
	})
	out.answer = fmt.Sprintf("the recovery of %s will be retried now", plan.Node)
	return out, nil
}

// known returns an error if the node is not in the configuration file. An empty name means all nodes, and is accepted.
func (c *Controller) known(node string) error {
	if node == "" || slices.Contains(c.Config.Names(), node) {
		return nil
	}
	return orders.UnknownNode(c.Config, node)
}

func of(node string) string {
	if node == "" {
		return ""
	}
	return " of " + node
}

func unknownRecovery(id string) error {
	return codes.New("recovery_unknown").Errorf("no recovery with the ID %q is planned or under way", id)
}

func (c *Controller) approveRepair(r api.SteerRequest, now time.Time) (commandResult, error) {
	if r.Recovery != "" {
		return commandResult{}, codes.New("bad_request").Remedy("give only one of them").
			Errorf("`repair` and `recovery` cannot be used together")
	}
	e, err := c.Repairs.Approval(r.Repair, now)
	return commandResult{[]control.Entry{e}, repairs.Approved}, err
}

// keep handles an operator's command that says which node's rows to keep.
func (c *Controller) keep(r api.SteerRequest, now time.Time) (commandResult, error) {
	if r.Node == "" || r.Choice == "" {
		return commandResult{}, codes.New("bad_request").
			Remedy("take the value of `choice` from the refusal in the agent's status").
			Errorf("give both `node` and `choice`")
	}
	w := c.Snapshot()
	open := questions.ChoicesIn(w.Observation).Named(r.Choice)
	switch {
	case open == nil:
		return commandResult{}, codes.New("questions_changed").
			Errorf("the duplicate rows that wait for a decision have changed, or the decision has already been made")
	case !slices.Contains(open.Nodes, r.Node):
		return commandResult{}, codes.New("bad_request").Remedyf("name one of %s", strings.Join(open.Nodes, ", ")).
			Errorf("none of these duplicate rows comes from node %q", r.Node)
	}
	for _, e := range c.Control.Active(now) {
		earlier := control.PlanOf(e.Subject)
		if e.Kind == control.Choice && earlier.ID == r.Choice && earlier.Node != r.Node {
			return commandResult{}, codes.New("already_chosen").
				Errorf("an operator has already chosen to keep the rows of %s", earlier.Node)
		}
	}
	if refusal := w.ChoiceCase(r.Node, r.Choice).Refusal; refusal != nil {
		return commandResult{}, codes.New(string(refusal.Reason)).Remedy(refusal.Remedy).Errorf("%s", refusal.Why)
	}
	expires := now.Add(schedule.MaxWait(schedule.OperatorChoice, schedule.RunningLinkPlan)).UTC()
	return commandResult{
		[]control.Entry{
			{Kind: control.Choice, Subject: control.Plan{Node: r.Node, ID: r.Choice}.Subject(), Until: expires},
		},
		fmt.Sprintf("chosen: of the duplicates in %s, the rows of %s are kept; the others are saved and then replaced",
			cmp.Or(open.Table, "all tables"), r.Node),
	}, nil
}
