package nodes

import (
	"context"
	"fmt"
	"strings"

	"healer/events"
	"healer/internal/workflow/member"
	"healer/planner"
	"healer/topology"
)

// dropped is the result of `healer node drop`.
type dropped struct {
	Node   string `json:"node"`
	DryRun bool   `json:"dry_run"`
	// Verified is false if --force was given and the node's recovery is not verified. Why says what
	// is missing, Lost what the survivors will never get.
	Verified bool          `json:"verified"`
	Why      string        `json:"why,omitempty"`
	Lost     []events.Lost `json:"lost,omitempty"`
	// Unsent is what only the node has.
	topology.Unsent
	Removed []planner.Object `json:"removed"`
	// Left are idle slots on survivors that may have been the node's.
	Left []planner.Object `json:"left,omitempty"`
	// Lines are the lines of the file that describe the node.
	Lines string `json:"lines"`
	Event string `json:"event,omitempty"`

	// quorum is set if its server still has synchronous_standby_names.
	quorum bool
}

// dropOptions are the flags.
type dropOptions struct {
	node          string
	force, dryRun bool
	// slots are mesh slots given by the operator: NODE/SLOT.
	slots []string
}

// planDrop makes the plan, with what is lost by it, or refuses.
func (m *observed) planDrop(ctx context.Context, o dropOptions) (t planner.Trigger, p planner.Plan, err error) {
	t = m.trigger(planner.Drop, o.node, planner.Request{Force: o.force, Slots: o.slots})
	t.Asked.Marks, err = member.Marks(ctx, m.Engine, m.seen, o.node)
	if err != nil {
		return t, p, err
	}
	p, refusal, err := m.plan(ctx, t)
	if refusal != nil {
		if refusal.Reason == planner.NotVerified {
			refusal.Why += spelled(member.Forfeits(ctx, m.Engine, m.seen, o.node))
		}
		return t, p, member.Refused(refusal)
	}
	if p.Unverified != "" {
		p.Forfeits = member.Forfeits(ctx, m.Engine, m.seen, o.node)
	}
	p.Unsent = m.unsent(o.node)
	return t, p, err
}

// unsent is what only the node has, according to the agent that knows most of its log.
func (m *observed) unsent(node string) topology.Unsent {
	out := topology.Unsent{UnsentUnknown: "no reachable agent knows the last WAL position of " + node}
	var end topology.LSN
	for _, name := range m.Config.Names() { // if several know the same, the first
		for _, n := range m.agents[name].Nodes {
			if n.Name == node && name != node && n.LogEnd != nil && n.LogEnd.Flushed > end && n.UnsentText(node) != "" {
				out, end = n.Unsent, n.LogEnd.Flushed
			}
		}
	}
	return out
}

// goes describes what is lost with the node.
func (d *dropped) goes() string {
	switch {
	case d.UnsentBytes == nil:
		return "the amount of unsent WAL that will be lost is unknown: " + d.UnsentUnknown
	case *d.UnsentBytes == 0:
		return "no unsent WAL is known"
	}
	return fmt.Sprintf("%s of WAL that exists only on %s will be lost", topology.SizeText(*d.UnsentBytes), d.Node)
}

// spelled describes losses in words.
func spelled(lost []events.Lost) string {
	var parts []string
	for _, l := range lost {
		count := "an unknown number of"
		if l.Transactions >= 0 {
			count = fmt.Sprint(l.Transactions)
		}
		parts = append(parts, fmt.Sprintf("%s is missing %s of the lost node's WAL, %s transactions", l.Node, topology.SizeText(l.Bytes), count))
	}
	if len(parts) == 0 {
		return ""
	}
	return "; " + strings.Join(parts, "; ")
}
