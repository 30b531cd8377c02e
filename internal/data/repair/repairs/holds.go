package repairs

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"healer/control"
	"healer/internal/codes"
	"healer/internal/data/repair/repairs/permit"
	"healer/topology"
)

// approvalLimit is how long an approval is valid, unless its repair ends sooner.
const approvalLimit = 24 * time.Hour

// subject returns the name under which a hold and its approval are stored. All agents compute the same name.
func (s scope) subject(h permit.Hold) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %s", s.node, s.table.Schema, s.table.Name, h))
	return control.Plan{Node: s.node, ID: fmt.Sprintf("hold-%x", sum[:5])}.Subject()
}

func (g *Gate) holdsOf(of scope) (held, approved []permit.Hold) {
	for _, h := range []permit.Hold{permit.Advised, permit.Large} {
		if g.has(control.RepairHold, of.subject(h)) {
			held = append(held, h)
		}
		if g.has(control.RepairApproval, of.subject(h)) {
			approved = append(approved, h)
		}
	}
	return held, approved
}

func (g *Gate) has(kind control.Kind, subject string) bool {
	_, active := g.agent.Control.Get(kind, subject, time.Now())
	return active
}

// hold records that a repair waits for approval, and returns the refusal with a hint on how to approve it.
func (g *Gate) hold(of scope, h permit.Hold, refusal *topology.Fault) error {
	why := strings.Join(strings.FieldsFunc(refusal.Err.Error(), unicode.IsControl), " ") // a table name may contain control characters
	e := control.Entry{
		Kind: control.RepairHold, Subject: of.subject(h), By: g.agent.Name, Reason: strings.ToValidUTF8(why[:min(len(why), control.MaxReason)], ""),
	}
	if h == unsaved {
		e.Until = time.Now().Add(unsavedLimit).UTC()
	}
	refusal.Hint = heldOf(e).Remedy
	if g.has(e.Kind, e.Subject) {
		return refusal
	}
	e, err := g.agent.Control.Set(e, time.Now())
	if err != nil {
		return fmt.Errorf("the agent cannot store a request for your approval (%w); correct that, and it asks again. The request: %s", err, why)
	}
	g.agent.Held(heldOf(e))
	return refusal
}

func heldOf(e control.Entry) topology.HeldRepair {
	p := control.PlanOf(e.Subject)
	look := "healer verify --repair --dry-run shows which node's rows would win (to choose, run it with --source NODE)"
	if p.Node != "" { // --repair is refused while the subscriptions to a node are disabled
		look = "healer verify lists the rows"
	}
	remedy := look + "; to let the repair continue"
	if strings.Contains(e.Reason, notSaved) {
		remedy = "to drop it permanently"
	}
	return topology.HeldRepair{ID: p.ID, Node: p.Node, Since: e.At, Why: e.Reason, Remedy: remedy + ": healer repairs approve " + p.ID}
}

// Held returns the repairs of all agents that wait for approval.
func (g *Gate) Held() (out []topology.HeldRepair) {
	for _, e := range g.agent.Control.Active(time.Now()) {
		if e.Kind == control.RepairHold && !g.has(control.RepairApproval, e.Subject) {
			out = append(out, heldOf(e))
		}
	}
	return out
}

// Approval returns the control entry that approves the held repair with this ID.
func (g *Gate) Approval(id string, now time.Time) (control.Entry, error) {
	for _, h := range g.Held() {
		if h.ID == id {
			return ApprovalOf(h, now), nil
		}
	}
	return control.Entry{}, NotHeld(id)
}

// ApprovalOf returns the control entry that lifts a hold.
func ApprovalOf(h topology.HeldRepair, now time.Time) control.Entry {
	return control.Entry{Kind: control.RepairApproval, Subject: control.Plan{Node: h.Node, ID: h.ID}.Subject(), At: now.UTC(), Until: now.Add(approvalLimit).UTC()}
}

// Approved is the message that confirms an approval.
const Approved = "approved: the repair continues, and saves the rows that it replaces"

// NotHeld returns the error for approving a repair that is not waiting.
func NotHeld(id string) error {
	return codes.New("repair_unknown").Remedy("healer repairs list shows the repairs that wait for approval").
		Errorf("no repair %q waits for approval", id)
}

// TableEqual is called when a table was found equal. It ends the holds and approvals for the table's continuous and scheduled
// repair, so that the next difference needs a new approval. Unless the whole table was compared, it ends only this agent's
// holds, because another agent may know of further rows that differ.
func (g *Gate) TableEqual(table topology.TableName, whole bool) error {
	var subjects []string
	for _, h := range []permit.Hold{permit.Advised, permit.Large} {
		subject := scope{table: table}.subject(h)
		if e, _ := g.agent.Control.Get(control.RepairHold, subject, time.Now()); whole || e.By == g.agent.Name {
			subjects = append(subjects, subject)
		}
	}
	return g.end(func(subject string) bool { return slices.Contains(subjects, subject) })
}

// PlansOver ends the holds and approvals of the plans about those nodes for which over returns true.
func (g *Gate) PlansOver(over func(node string) bool) error {
	return g.end(func(subject string) bool {
		node := control.PlanOf(subject).Node
		return node != "" && over(node)
	})
}

func (g *Gate) end(over func(subject string) bool) (err error) {
	now := time.Now()
	for _, e := range slices.Backward(g.agent.Control.Active(now)) { // holds first, so that none appears unapproved for a moment
		if (e.Kind == control.RepairHold || e.Kind == control.RepairApproval) && over(e.Subject) {
			_, failed := g.agent.Control.Set(control.Entry{Kind: e.Kind, Subject: e.Subject, By: g.agent.Name, Ended: true}, now)
			err = errors.Join(err, failed)
		}
	}
	return err
}
