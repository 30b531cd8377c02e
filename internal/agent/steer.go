package agent

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/api"
	"healer/control"
	"healer/internal/data/repair/repairs"
	"healer/planner"
	"healer/topology"
)

// orderLimit is how long an approval or an acknowledgement is valid.
const orderLimit = 24 * time.Hour

// maxPause is the longest duration that can be given for a pause.
const maxPause = 30 * 24 * time.Hour

// commandResult is the result of an operator's command: the orders to share with all agents, and a message for the operator.
// The API response includes the last of the orders.
type commandResult struct {
	entries []control.Entry
	answer  string
}

// Steer implements api.Steering.
func (c *controller) Steer(_ context.Context, verb api.Verb, r api.SteerRequest) (control.Entry, string, error) {
	do, ok := map[api.Verb]func(api.SteerRequest, time.Time) (commandResult, error){
		api.Pause: c.pause, api.Resume: c.resume, api.Approve: c.approve, api.Cancel: c.cancel, api.Ack: c.acknowledge, api.Keep: c.keep,
		api.WaiveQuorum: c.waiveQuorum, api.RequireQuorum: c.requireQuorum,
	}[verb]
	if !ok {
		return control.Entry{}, "", commandFault("verb_unknown", "see `healer help`", "the agent does not know the command %q", verb)
	}
	now := time.Now()
	out, err := do(r, now)
	if err != nil {
		return control.Entry{}, "", err
	}
	var last control.Entry
	for _, e := range out.entries {
		e.By, e.Reason = r.By, r.Reason
		last = e
		if r.DryRun {
			last.At = now.UTC()
			continue
		}
		last, err = c.control.Set(e, now)
		if err != nil {
			return control.Entry{}, "", notSaved(err)
		}
	}
	return last, out.answer, nil
}

func (c *controller) pause(r api.SteerRequest, now time.Time) (commandResult, error) {
	length := time.Duration(r.For)
	if err := c.known(r.Node); err != nil {
		return commandResult{}, err
	}
	if length != 0 && (length < time.Second || length > maxPause) {
		return commandResult{}, commandFault("bad_request", fmt.Sprintf("give a duration between 1s and %s, or omit `for` to pause until healer resume", maxPause),
			"`for`: pause duration %s is out of range", length)
	}
	e := control.Entry{Kind: control.Pause, Subject: r.Node}
	until := "you run healer resume"
	if length > 0 {
		e.Until = now.Add(length).UTC()
		until = e.Until.Format(time.RFC3339)
	}
	return commandResult{[]control.Entry{e}, fmt.Sprintf("no recovery%s will start until %s; one that is already running will finish", of(r.Node), until)}, nil
}

func (c *controller) resume(r api.SteerRequest, now time.Time) (commandResult, error) {
	if err := c.known(r.Node); err != nil {
		return commandResult{}, err
	}
	if _, on := c.control.Get(control.Pause, r.Node, now); !on {
		hint := "`healer status` shows what is paused"
		for _, e := range c.control.Active(now) {
			if e.Kind == control.Pause {
				hint = "the whole cluster is paused: run healer resume"
				if e.Subject != "" {
					hint = fmt.Sprintf("only %s is paused: run healer resume --node %[1]s", e.Subject)
				}
			}
		}
		return commandResult{}, commandFault("not_paused", hint, "healing%s is not paused", of(r.Node))
	}
	return commandResult{[]control.Entry{{Kind: control.Pause, Subject: r.Node, Ended: true}}, "recoveries" + of(r.Node) + " can start again"}, nil
}

func (c *controller) approve(r api.SteerRequest, now time.Time) (commandResult, error) {
	if r.Repair != "" {
		return c.approveRepair(r, now)
	}
	if mode := c.orders.policy().Mode; mode != planner.ModeAdvise {
		return commandResult{}, commandFault("mode_"+string(mode), "approvals are needed only with mode: advise", "there is nothing to approve in mode %s", mode)
	}
	p, refusal, ok := c.planned(r.Recovery)
	switch {
	case !ok:
		return commandResult{}, unknownRecovery(r.Recovery)
	case refusal != nil && refusal.Reason != planner.ModeAdvises:
		return commandResult{}, commandFault(string(refusal.Reason), refusal.Remedy, "the %s of %s cannot be approved now: %s", p.Kind, p.Node, refusal.Why)
	case p.Empty():
		return commandResult{}, commandFault("nothing_to_do", "see `healer status`", "the %s of %s has nothing to do", p.Kind, p.Node)
	case r.Plan != "" && r.Plan != p.Shape():
		return commandResult{}, commandFault("plan_changed", fmt.Sprintf("to approve the current plan: healer recovery approve %s --plan %s", p.ID, p.Shape()),
			"the plan has changed since you saw it, and is now: %s", p.Summary())
	}
	return commandResult{[]control.Entry{{
		Kind: control.Approval, Subject: control.Plan{Node: p.Node, ID: p.ID, Shape: p.Shape()}.Subject(), Until: now.Add(orderLimit).UTC(),
	}}, "approved: " + p.Summary()}, nil
}

func (c *controller) cancel(r api.SteerRequest, _ time.Time) (commandResult, error) {
	node, kind, answer := "", "", ""
	if past := c.lastRun(r.Recovery); past != nil {
		node, kind = past.Node, past.Kind
		if past.State == api.RecoveryRunning {
			answer = fmt.Sprintf("the agent of %s is stopping its run", past.Agent)
		}
		if byCommand := c.known(past.Agent) != nil; byCommand && past.State == api.RecoveryInterrupted && past.Kind != string(planner.Recovery) {
			answer = "the command will stop if it is still running"
		}
		if past.State == api.RecoveryVerified {
			return commandResult{}, commandFault("recovery_over", "see `healer recovery show "+r.Recovery+"`", "the %s of %s has already finished and is verified",
				past.Kind, past.Node)
		}
	}
	if p, _, ok := c.planned(r.Recovery); ok {
		node, kind = p.Node, string(p.Kind)
	}
	if kind == string(planner.Link) {
		return commandResult{}, commandFault("bad_request", "`healer pause` prevents the next one from starting",
			"the repair of a replication link cannot be cancelled: its subscription would stay disabled")
	}
	if kind == string(planner.Schema) {
		return commandResult{}, commandFault("bad_request", "`healer pause` prevents the next one from starting",
			"a schema change cannot be cancelled: the nodes would be left with different schemas")
	}
	if node == "" {
		return commandResult{}, unknownRecovery(r.Recovery)
	}
	if answer == "" {
		answer = "nothing is running now"
	}
	return commandResult{
		[]control.Entry{{Kind: control.Cancellation, Subject: control.Plan{Node: node, ID: r.Recovery}.Subject()}},
		fmt.Sprintf("%s; no new run will start until you run `healer recovery ack --failed %s`, or until %s has rejoined", answer, node, node),
	}, nil
}

func (c *controller) acknowledge(r api.SteerRequest, now time.Time) (commandResult, error) {
	plan := control.Plan{Node: r.Node, ID: r.Recovery}
	switch {
	case (r.Node == "") == (r.Recovery == ""):
		return commandResult{}, commandFault("bad_request", "give the ID of the recovery, or the name of the failed node", "give exactly one of `recovery` and `node`")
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
	for _, e := range c.orders.cancellations(plan.Node) {
		plan.ID = control.PlanOf(e.Subject).ID
		out.entries = append(out.entries, control.Entry{Kind: e.Kind, Subject: e.Subject, Ended: true})
	}
	if plan.ID == "" {
		return commandResult{}, commandFault("nothing_to_acknowledge", "see `healer status`", "there is no failed or cancelled recovery of %s", plan.Node)
	}
	out.entries = append(out.entries, control.Entry{
		Kind: control.Acknowledgement, Subject: plan.Subject(), Until: now.Add(orderLimit).UTC(),
	})
	out.answer = fmt.Sprintf("the recovery of %s will be retried now", plan.Node)
	return out, nil
}

// recoveryOfNode returns the id of the plan that a node needs; empty if it needs none.
func (c *controller) recoveryOfNode(node string) string {
	for _, t := range c.observer.last().Triggers() {
		if t.Node == node {
			return t.PlanID(c.cfg.Cluster)
		}
	}
	for _, link := range c.table.Links() {
		for _, f := range link.Trigger.Links {
			if f.Subscriber == node {
				return link.Plan.ID
			}
		}
	}
	return ""
}

// planned returns the plan with that id as it would be made now, whichever agent acts.
func (c *controller) planned(id string) (planner.Plan, *planner.Refusal, bool) {
	w := c.observer.last()
	for _, t := range w.Triggers() {
		if r := c.table.Readmission(t.Node); r != nil && r.Plan.ID == id {
			return r.Plan, r.Refusal, true
		}
		for _, kind := range []planner.Kind{t.Kind, planner.Recovery} {
			t.Kind = kind
			if t.PlanID(w.Observation.Cluster) == id {
				p, refusal := w.Plan(t)
				return p, refusal, true
			}
		}
	}
	for _, link := range c.table.Links() {
		if link.Plan.ID == id {
			return link.Plan, link.Refusal, true
		}
	}
	return planner.Plan{}, nil, false
}

// lastRun returns the latest run of a recovery on any agent, or nil.
func (c *controller) lastRun(id string) *api.Run {
	runs, _ := c.history.Recoveries(context.Background()) // a partly readable journal is good enough
	for _, r := range slices.Backward(runs) {
		if r.ID == id {
			return &r
		}
	}
	return nil
}

// known returns an error if the node is not in the configuration file. An empty name means all nodes, and is accepted.
func (c *controller) known(node string) error {
	if node == "" || slices.Contains(c.cfg.Names(), node) {
		return nil
	}
	return commandFault("node_unknown", "name one of "+strings.Join(c.cfg.Names(), ", "),
		"node %q is not in the configuration file of cluster %s", node, c.cfg.Cluster)
}

func of(node string) string {
	if node == "" {
		return ""
	}
	return " of " + node
}

func unknownRecovery(id string) error {
	return &topology.Fault{
		Class: topology.Permanent, Code: "recovery_unknown", Hint: "see `healer status` and `healer recovery history` for the ids",
		Err: fmt.Errorf("no recovery with the ID %q is planned or under way", id),
	}
}

func (c *controller) approveRepair(r api.SteerRequest, now time.Time) (commandResult, error) {
	if r.Recovery != "" {
		return commandResult{}, commandFault("bad_request", "give only one of them", "`repair` and `recovery` cannot be used together")
	}
	e, err := c.repairs.Approval(r.Repair, now)
	return commandResult{[]control.Entry{e}, repairs.Approved}, err
}
