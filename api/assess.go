package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/control"
	"healer/events"
	"healer/topology"
)

// Assess says in which state a cluster is and why: State is the worst of all
// reasons, and the reasons of the worst state come first. It reads the facts of
// s and neither s.State nor s.Reasons.
func Assess(s Status) (State, []string) {
	if s.At.IsZero() {
		return Unknown, []string{"the mesh has not been observed yet"}
	}
	var critical, degraded []string
	for _, f := range []func(Status) (critical, degraded []string){
		assessPrimary, assessRepairs, assessRecovery, assessControl, assessNodes, assessWitnesses, assessProgress, assessSlots, assessLinks, assessHarm, assessRecoverySlots, assessRows, assessNATS, assessGossip, assessCertificates, assessAgents,
	} {
		c, d := f(s)
		critical, degraded = append(critical, c...), append(degraded, d...)
	}
	switch reasons := slices.Concat(critical, degraded); {
	case len(critical) > 0:
		return Critical, reasons
	case len(degraded) > 0:
		return Degraded, reasons
	default:
		return Healthy, []string{}
	}
}

// assessRecovery: a refusal that does not pass by itself, and a failed
// recovery, wait for an operator.
func assessRecovery(s Status) (critical, degraded []string) {
	for _, r := range s.Refusals {
		why := fmt.Sprintf("%s: refused (%s): %s", r.Subject, r.Reason, r.Why)
		if r.Wait {
			degraded = append(degraded, why)
		} else {
			critical = append(critical, why)
		}
	}
	switch c := s.Current; {
	case c == nil:
	case c.Kind == "rejoin" && takesPart(s, c.Node): // such a plan also follows a mere delay of a link
		degraded = append(degraded, fmt.Sprintf("%s: its rows are being compared with those of the other nodes (%s)", c.Node, c.ID))
	default:
		degraded = append(degraded, fmt.Sprintf("%s: %s %s is running", c.Node, c.Kind, c.ID))
	}
	// An earlier failure does not matter any more while a later recovery runs, or when
	// the node is part of the mesh again.
	if l := s.Last; l != nil && s.Current == nil && !takesPart(s, l.Node) {
		switch l.State {
		case RecoveryFailed:
			critical = append(critical, fmt.Sprintf("%s: %s %s failed: %s", l.Node, l.Kind, l.ID, l.Error))
		case RecoveryIncomplete:
			degraded = append(degraded, fmt.Sprintf("%s: %s %s is incomplete: %s", l.Node, l.Kind, l.ID, l.Error))
		}
	}
	if s.Paused {
		degraded = append(degraded, "healing is paused by an operator")
	}
	for _, e := range s.Control {
		if e.Kind == control.Pause && e.Subject != "" {
			degraded = append(degraded, "healing of "+e.Subject+" is paused by an operator")
		}
	}
	return critical, degraded
}

// How long it is no matter that rows are not compared: while the comparison is only behind, and while
// something is in its way.
const (
	uncomparedLong = 10 * time.Minute
	obstructedLong = time.Minute
)

// assessRows: only an operator can say which version of a row is to stand.
func assessRows(s Status) (critical, degraded []string) {
	v := s.Verification
	if v == nil {
		return nil, nil
	}
	if i := slices.IndexFunc(v.Rows, func(r DifferingRow) bool { return r.Undecided != "" }); i >= 0 {
		why := "undecided: nothing shows which version of %s(%s) is right (%s); choose a node: healer verify --repair --prefer NODE --dry-run"
		if v.Rows[i].Undecided == "shared_sequence" {
			why = "undecided: %s(%s) is the number of different rows (%s); for the sequence and how to keep them all: healer verify --repair --dry-run"
		}
		critical = append(critical, fmt.Sprintf(why, v.Rows[i].Table, v.Rows[i].Key, v.Rows[i].Undecided))
	}
	if v.Differing > 0 {
		more := ""
		if v.More {
			more = "more than "
		}
		critical = append(critical, fmt.Sprintf("rows that are not the same on all nodes: %s%d, such as %s(%s): healer verify --repair --dry-run",
			more, v.Differing, v.Rows[0].Table, v.Rows[0].Key))
	}
	if v.Differing == 0 && v.More {
		critical = append(critical, "rows are not the same on all nodes: healer verify --repair --dry-run")
	}
	if v.Failing != "" {
		degraded = append(degraded, "the comparison of a whole table keeps failing: "+v.Failing)
	}
	switch {
	case v.Until.IsZero() && v.Obstacle != "":
		degraded = append(degraded, fmt.Sprintf("what %s writes is not compared with the other nodes: %s", v.Node, v.Obstacle))
	case !v.Until.IsZero() && s.At.Sub(v.Until) > uncomparedLong, v.Obstacle != "" && s.At.Sub(v.Until) > obstructedLong:
		degraded = append(degraded, fmt.Sprintf("what %s has written since %s was not compared with the other nodes: %s",
			v.Node, v.Until.UTC().Format(time.RFC3339), cmp.Or(v.Obstacle, "more rows are written than verification.max_rows_per_second allows to compare")))
	}
	return critical, degraded
}

// takesPart reports whether the node lives and no other is fenced off from it. The last
// fence is removed only when its recovery is complete.
func takesPart(s Status, node string) bool {
	for _, n := range s.Nodes {
		if n.Name == node && (n.Life != LifeUp || !n.Reachable || n.Joining) {
			return false
		}
		if !n.Reachable || slices.ContainsFunc(n.Subscriptions, func(sub Subscription) bool { return sub.Fenced && sub.Provider == node }) {
			return false
		}
	}
	return true
}

func assessNodes(s Status) (critical, degraded []string) {
	usable := 0
	for _, n := range s.Nodes {
		d := nodeReasons(n)
		if n.Life == LifeUp && n.Reachable {
			usable++
		}
		degraded = append(degraded, d...)
	}
	if usable == 0 && len(s.Nodes) > 0 {
		critical = append(critical, "no node is alive and reachable")
	}
	return critical, degraded
}

func nodeReasons(n Node) []string {
	var out []string
	switch {
	case n.Life != LifeUp && n.Reason != "":
		out = append(out, fmt.Sprintf("%s: %s: %s", n.Name, n.Life, n.Reason))
	case n.Life != LifeUp:
		out = append(out, fmt.Sprintf("%s: %s", n.Name, n.Life))
	case !n.Reachable:
		out = append(out, fmt.Sprintf("%s: cannot be read: %s", n.Name, n.Problem))
	case n.Unwatched:
		out = append(out, n.Name+": unwatched: its agent is gone, and its recovery slots are not moved forward")
	case !n.AgentAlive:
		out = append(out, n.Name+": its agent is not a live member")
	}
	out = append(out, conditionReasons(n)...)
	if n.Life == LifeUp && len(n.Uncompared) > 0 {
		out = append(out, n.Name+": "+topology.WhyOwed(n.Name, n.Uncompared)+", and is still to be compared")
	}
	if !n.Reachable {
		return out // the rest was not read
	}
	for _, f := range n.Findings {
		switch {
		case f.Blocking:
			out = append(out, fmt.Sprintf("%s: not ready (%s): %s", n.Name, f.Code, f.Detail))
		case f.Code == topology.FindingUnreceived:
			out = append(out, fmt.Sprintf("%s (%s)", f.Detail, f.Code))
		case degrades(f.Code):
			out = append(out, fmt.Sprintf("%s: %s (%s)", n.Name, f.Detail, f.Code))
		}
	}
	for _, sub := range n.Subscriptions {
		switch {
		case sub.Fenced:
			out = append(out, fmt.Sprintf("%s: fenced off from %s", n.Name, sub.Provider))
		case sub.RelayedVia != "": // its link says so
		case sub.TakenOver != "":
			out = append(out, fmt.Sprintf("%s: the link from %s is being healed (%s)", n.Name, sub.Provider, sub.TakenOver))
		case !sub.Enabled && n.Joining && sub.Provider != "":
			out = append(out, fmt.Sprintf("%s: does not read from %s until it is readmitted or rebuilt", n.Name, sub.Provider))
		case !sub.Enabled:
			out = append(out, fmt.Sprintf("%s: subscription %s is disabled, and not by healer", n.Name, sub.Name))
		}
	}
	return out
}

// degrades reports whether a cluster is not healthy with such a finding of a node, although the node is ready.
// A disabled subscription is a reason by itself.
func degrades(code string) bool {
	return slices.Contains([]string{
		topology.FindingLinkMissing, topology.FindingLinkUnknown, topology.FindingUnproven, "transactions_discarded", "clock",
		"schema_differs", "table_unpublished",
	}, code)
}

// conditionReasons are the conditions that the detector found, without those that are
// reported already: that the agent is gone, and the reason of the node's life.
func conditionReasons(n Node) []string {
	var out []string
	for _, c := range n.Conditions {
		flaps := c.Code == "flapping"
		if c.Code == "agent_gone" || c.Severity == events.Info || (n.Life != LifeUp && !flaps) {
			continue
		}
		if flaps && n.Life == LifeUp && (n.Flapping == nil || !n.Flapping.Held) {
			continue // it was taken back: its earlier failures do not matter any more
		}
		out = append(out, fmt.Sprintf("%s: %s (%s)", n.Name, c.Text, c.Code))
	}
	return out
}

// assessControl: a node under maintenance is not healed, and without a quorum a lost node takes commits along.
func assessControl(s Status) (critical, degraded []string) {
	for _, e := range s.Control {
		switch e.Kind {
		case control.Maintenance:
			degraded = append(degraded, fmt.Sprintf("%s: under maintenance until %s%s", e.Subject, e.Until.UTC().Format(time.RFC3339), saidBy(e)))
		case control.QuorumWaiver:
			degraded = append(degraded, "the quorum is waived"+saidBy(e)+"; commits wait for no other node until: healer quorum require")
		}
	}
	return nil, degraded
}

func saidBy(e control.Entry) string {
	out := ""
	if e.By != "" {
		out += " by " + e.By
	}
	if e.Reason != "" {
		out += ": " + e.Reason
	}
	return out
}

// assessWitnesses: without them the next loss may find no majority.
func assessWitnesses(s Status) (critical, degraded []string) {
	for _, w := range s.Witnesses {
		if !w.AgentAlive {
			degraded = append(degraded, w.Name+": the witness is not a live member")
		}
	}
	return nil, degraded
}

// assessProgress: a node may always lag behind an origin that lives. If the origin has
// failed, the lag is a gap.
func assessProgress(s Status) (critical, degraded []string) {
	for _, p := range s.Progress {
		i := slices.IndexFunc(s.Nodes, func(n Node) bool { return n.Name == p.Origin })
		if p.Missing == 0 || i < 0 || s.Nodes[i].Life != LifeFailed {
			continue
		}
		degraded = append(degraded, fmt.Sprintf("%s: lacks %s of %s", p.Node, topology.SizeText(p.Missing), p.Origin))
	}
	return nil, degraded
}

func assessSlots(s Status) (critical, degraded []string) {
	for _, sl := range s.Slots {
		switch {
		case sl.Kind == topology.SlotHistory && !sl.AtRisk: // no recovery needs it, and its agent replaces a lost one
		case sl.WALStatus == "lost" && sl.Kind == topology.SlotMesh:
			critical = append(critical, fmt.Sprintf("%[1]s: slot %[2]s has lost its WAL: %[3]s gets nothing more of %[1]s until it has a new one: healer link heal --dry-run", sl.Node, sl.Name, sl.For))
		case sl.WALStatus == "lost":
			critical = append(critical, fmt.Sprintf("%s: slot %s has lost its WAL: %s cannot be healed from here", sl.Node, sl.Name, sl.For))
		case sl.WALStatus == "unreserved":
			critical = append(critical, fmt.Sprintf("%s: slot %s is about to lose its WAL", sl.Node, sl.Name))
		case sl.AtRisk:
			degraded = append(degraded, fmt.Sprintf("%s: slot %s holds back %s of WAL", sl.Node, sl.Name, topology.SizeText(sl.RetainedBytes)))
		}
	}
	return critical, degraded
}

// assessRecoverySlots: until each node has a recovery slot for each other, a loss may leave a
// gap that cannot be filled. Slots are made when agents start, which takes some seconds. Two
// nodes need none, and a problem that prevents a slot is reported separately.
func assessRecoverySlots(s Status) (critical, degraded []string) {
	if len(s.Nodes) < 3 || s.Mode == modeObserve {
		return nil, nil
	}
	for _, n := range s.Nodes {
		if !canHaveSlots(n) || !n.AgentAlive {
			continue
		}
		var without []string
		for _, peer := range s.Nodes {
			if peer.Name != n.Name && canHaveSlots(peer) && !s.hasRecoverySlot(n.Name, peer.Name) {
				without = append(without, peer.Name)
			}
		}
		if len(without) > 0 {
			degraded = append(degraded, fmt.Sprintf("%s: has no recovery slot for %s yet: if a node is lost now, a gap there may not be filled from here",
				n.Name, strings.Join(without, ", ")))
		}
	}
	return nil, degraded
}

// modeObserve is the mode in which Healer makes nothing on any server.
const modeObserve = "observe"

// canHaveSlots reports whether slots can be made on the node, and for it.
func canHaveSlots(n Node) bool { return n.Life == LifeUp && n.Reachable && n.Ready }

// hasRecoverySlot reports whether node has a recovery slot for peer; assessSlots reports a lost
// one.
func (s Status) hasRecoverySlot(node, peer string) bool {
	return slices.ContainsFunc(s.Slots, func(sl Slot) bool {
		return sl.Kind == topology.SlotRecovery && sl.Node == node && sl.For == peer
	})
}

// assessNATS: healing goes on without it; notifications are late.
func assessNATS(s Status) (critical, degraded []string) {
	switch {
	case !s.NATS.Connected:
		why := "NATS is not connected"
		if s.NATS.Problem != "" {
			why = s.NATS.Problem
		}
		degraded = append(degraded, "events: "+why)
	case !s.NATS.StreamReady:
		degraded = append(degraded, "events: the stream has no leader")
	}
	return nil, degraded
}
