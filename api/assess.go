package api

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"healer/control"
	"healer/events"
	"healer/internal/codes"
	"healer/topology"
)

// Assess says in which state a cluster is and why: State is the worst of all
// reasons, and the reasons of the worst state come first. It reads the facts of
// s and neither s.State nor s.Reasons.
func Assess(s Status) (State, []string) {
	reasons := Explain(s)
	if len(reasons) == 0 {
		return Healthy, []string{}
	}
	texts := make([]string, len(reasons))
	for i, r := range reasons {
		texts[i] = r.Text
	}
	return reasons[0].State, texts
}

// assessRecovery: a refusal that does not pass by itself, and a failed
// recovery, wait for an operator.
func assessRecovery(s Status) (out []Reason) {
	for _, r := range s.Refusals {
		cause := r.Reason + "/" + r.Subject
		if r.Choice != nil {
			cause = r.Reason + "/" + r.Choice.Table
		}
		out = append(out, degraded(cause, "%s: %s (%s): %s", r.Subject, r.label(), r.Reason, r.Why).criticalIf(!r.Wait).remedy(r.Remedy))
	}
	switch c := s.Current; {
	case c == nil:
	case c.Kind == "rejoin" && takesPart(s, c.Node): // such a plan also follows a mere delay of a link
		out = append(out, degraded(absence(c.Node), "%s: its rows are being compared with those of the other nodes (%s)", c.Node, c.ID))
	default:
		out = append(out, degraded(absence(c.Node), "%s: %s %s is running", c.Node, c.Kind, c.ID))
	}
	// An earlier failure does not matter any more while a later recovery runs.
	if l := s.Last; l != nil && s.Current == nil && outstanding(s, *l) {
		switch l.State {
		case RecoveryFailed:
			out = append(out, critical("plan/"+l.Node, "%s: %s %s failed: %s", l.Node, l.Kind, l.ID, l.Error).remedy(l.Hint))
		case RecoveryIncomplete:
			out = append(out, degraded("plan/"+l.Node, "%s: %s %s is incomplete: %s", l.Node, l.Kind, l.ID, l.Error).remedy(l.Hint))
		}
	}
	if s.Paused {
		out = append(out, degraded("paused", "healing is paused by an operator").remedy("healer resume"))
	}
	for _, e := range s.Control {
		if e.Kind == control.Pause && e.Subject != "" {
			out = append(out, degraded("paused/"+e.Subject, "healing of %s is paused by an operator", e.Subject).remedy("healer resume --node "+e.Subject))
		}
	}
	return out
}

// outstanding reports whether a plan's work is still to be done: its node is not part of the mesh again or, after a
// rejoin, has rows left to compare.
func outstanding(s Status, r Recovery) bool {
	uncompared := slices.ContainsFunc(s.Nodes, func(n Node) bool { return n.Name == r.Node && len(n.Uncompared) > 0 })
	return !takesPart(s, r.Node) || r.Kind == "rejoin" && uncompared
}

// obstructedLong is how long it is no matter that something is in the way of the comparison.
const obstructedLong = time.Minute

// assessRows: only an operator can say which version of a row is to stand.
func assessRows(s Status) (out []Reason) {
	v := s.Verification
	if v == nil {
		return nil
	}
	if i := slices.IndexFunc(v.Rows, func(r DifferingRow) bool { return r.Undecided != "" }); i >= 0 {
		why := "undecided: nothing shows which version of %s(%s) is right (%s); choose a node: healer verify --repair --prefer NODE --dry-run"
		if v.Rows[i].Undecided == "shared_sequence" {
			why = "undecided: different rows were given the same key %s(%s) by a sequence (%s); to see which sequence, and how to keep all rows: healer verify --repair --dry-run"
		}
		out = append(out, critical("rows_undecided", why, v.Rows[i].Table, v.Rows[i].Key, v.Rows[i].Undecided))
	}
	if v.Differing > 0 {
		more := ""
		if v.More {
			more = "more than "
		}
		out = append(out, critical("rows_differ", "rows that are not the same on all nodes: %s%d, such as %s(%s): healer verify --repair --dry-run",
			more, v.Differing, v.Rows[0].Table, v.Rows[0].Key))
	}
	if v.Differing == 0 && v.More {
		out = append(out, critical("rows_differ", "rows are not the same on all nodes: healer verify --repair --dry-run"))
	}
	if v.Failing != "" {
		out = append(out, degraded("comparison_fails", "the comparison of a whole table keeps failing: %s", v.Failing))
	}
	switch {
	case v.Until.IsZero() && v.Obstacle != "":
		out = append(out, degraded(s.whyUncompared(), "the writes on %s are not being compared with the other nodes: %s", v.Node, v.Obstacle))
	case v.Obstacle != "" && s.At.Sub(v.Until) > obstructedLong:
		out = append(out, degraded(s.whyUncompared(), "the writes on %s since %s have not been compared with the other nodes: %s",
			v.Node, v.Until.UTC().Format(time.RFC3339), v.Obstacle))
	case v.Behind != "":
		out = append(out, degraded(s.whyUncompared(), "the comparison of the writes on %s with the other nodes is over a minute behind: %s", v.Node, v.Behind))
	}
	return out
}

// whyUncompared is the cause if rows are not compared. While a node is away, that is to be expected.
func (s Status) whyUncompared() string {
	for _, n := range s.Nodes {
		if n.Life != LifeUp || !n.Reachable {
			return absence(n.Name)
		}
	}
	return "uncompared"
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

func assessNodes(s Status) (out []Reason) {
	usable := 0
	for _, n := range s.Nodes {
		if n.Life == LifeUp && n.Reachable {
			usable++
		}
		out = append(out, nodeReasons(n)...)
	}
	if usable == 0 && len(s.Nodes) > 0 {
		out = append(out, critical("no_node", "no node is alive and reachable").remedy("start the servers; healer doctor says why they cannot be read"))
	}
	return out
}

// lifeReason is for a node that is not up.
func lifeReason(n Node) Reason {
	r := degraded(absence(n.Name), "%s: %s", n.Name, n.Life)
	if n.Reason != "" {
		r.Text += ": " + n.Reason
	}
	if n.Life == LifeReturning {
		return r
	}
	return r.remedy("start its server and its agent, and it will rejoin; if it is gone for good: healer node drop " + n.Name + " --dry-run")
}

func nodeReasons(n Node) (out []Reason) {
	const start = "on its host: systemctl start healer-agent"
	switch {
	case n.Life != LifeUp:
		out = append(out, lifeReason(n))
	case !n.Reachable:
		out = append(out, degraded("unreadable/"+n.Name, "%s: cannot be read: %s", n.Name, n.Problem).remedy("healer doctor"))
	case n.Unwatched:
		out = append(out, degraded("agent/"+n.Name, "%s: unwatched: its agent is down, so its recovery slots are not being advanced", n.Name).remedy(start))
	case !n.AgentAlive:
		out = append(out, degraded("agent/"+n.Name, "%s: its agent is down or unreachable", n.Name).remedy(start))
	}
	out = append(out, conditionReasons(n)...)
	if n.Life == LifeUp && len(n.Uncompared) > 0 {
		out = append(out, degraded(absence(n.Name), "%s: %s; its rows have yet to be compared with the other nodes", n.Name, topology.WhyOwed(n.Name, n.Uncompared)))
	}
	if !n.Reachable {
		return out // the rest was not read
	}
	for _, f := range n.Findings {
		switch cause := f.Code + "/" + n.Name; {
		case f.Blocking:
			out = append(out, degraded(cause, "%s: not ready (%s): %s", n.Name, f.Code, f.Detail).remedy(f.Remedy))
		case f.Code == topology.FindingUnreceived:
			out = append(out, degraded(cause, "%s (%s)", f.Detail, f.Code).remedy(f.Remedy))
		case codes.Degrades(f.Code):
			out = append(out, degraded(cause, "%s: %s (%s)", n.Name, f.Detail, f.Code).remedy(f.Remedy))
		}
	}
	return append(out, subscriptionReasons(n)...)
}

func subscriptionReasons(n Node) (out []Reason) {
	for _, sub := range n.Subscriptions {
		switch link := sub.Provider + "/" + n.Name; {
		case sub.Fenced:
			out = append(out, degraded(absence(sub.Provider), "%s: fenced off from %s", n.Name, sub.Provider))
		case sub.RelayedVia != "": // its link says so
		case sub.TakenOver != "":
			out = append(out, degraded(sub.TakenOver+"/"+link, "%s: the link from %s is being healed", n.Name, sub.Provider))
		case !sub.Enabled && n.Joining && sub.Provider != "":
			out = append(out, degraded(absence(n.Name), "%s: does not replicate from %s until that node is readmitted or rebuilt", n.Name, sub.Provider))
		case !sub.Enabled:
			out = append(out, degraded("disabled/"+link, "%s: subscription %s is disabled, and not by healer", n.Name, sub.Name).remedy("healer doctor shows the statement that enables it"))
		}
	}
	return out
}

// conditionReasons are the conditions that the detector found, without those that are
// reported already: that the agent is gone, and the reason of the node's life.
func conditionReasons(n Node) (out []Reason) {
	for _, c := range n.Conditions {
		flaps := c.Code == "flapping"
		if c.Code == "agent_gone" || c.Severity == events.Info || (n.Life != LifeUp && !flaps) {
			continue
		}
		if flaps && n.Life == LifeUp && (n.Flapping == nil || !n.Flapping.Held) {
			continue // it was taken back: its earlier failures do not matter any more
		}
		out = append(out, degraded(c.Code+"/"+n.Name, "%s: %s (%s)", n.Name, c.Text, c.Code))
	}
	return out
}

// assessControl: a node under maintenance is not healed, and without a quorum a lost node takes commits along.
func assessControl(s Status) (out []Reason) {
	for _, e := range s.Control {
		switch e.Kind {
		case control.Maintenance:
			out = append(out, degraded("maintenance/"+e.Subject, "%s: under maintenance until %s%s", e.Subject, e.Until.UTC().Format(time.RFC3339), saidBy(e)))
		case control.QuorumWaiver:
			out = append(out, degraded("quorum_waived", "the quorum is waived%s; commits do not wait for other nodes until you run: healer quorum require", saidBy(e)))
		}
	}
	return out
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
func assessWitnesses(s Status) (out []Reason) {
	for _, w := range s.Witnesses {
		if !w.AgentAlive {
			out = append(out, degraded("agent/"+w.Name, "%s: the witness is down or unreachable", w.Name).remedy("start its agent"))
		}
	}
	return out
}

// assessProgress: a node may always lag behind an origin that lives. If the origin has
// failed, the lag is a gap.
func assessProgress(s Status) (out []Reason) {
	for _, p := range s.Progress {
		i := slices.IndexFunc(s.Nodes, func(n Node) bool { return n.Name == p.Origin })
		if p.Missing == 0 || i < 0 || s.Nodes[i].Life != LifeFailed {
			continue
		}
		out = append(out, degraded(absence(p.Origin), "%s: lacks %s of %s", p.Node, topology.SizeText(p.Missing), p.Origin))
	}
	return out
}

func assessSlots(s Status) (out []Reason) {
	for _, sl := range s.Slots {
		switch {
		case sl.Kind == topology.SlotHistory && !sl.AtRisk: // no recovery needs it, and its agent replaces a lost one
		case sl.WALStatus == "lost" && sl.Kind == topology.SlotMesh:
			out = append(out, critical("slot_lost/"+sl.For, "%[1]s: slot %[2]s has lost its WAL: "+
				"%[3]s receives no changes from %[1]s until the slot is replaced: healer link heal --dry-run", sl.Node, sl.Name, sl.For))
		case sl.WALStatus == "lost":
			out = append(out, critical("slot_lost/"+sl.For, "%s: slot %s has lost its WAL: if a node is lost, the transactions that %s is missing cannot be replayed from this node", sl.Node, sl.Name, sl.For).remedy("healer doctor"))
		case sl.WALStatus == "unreserved":
			out = append(out, critical("slot_full/"+sl.For, "%s: slot %s is about to lose its WAL", sl.Node, sl.Name).remedy("raise max_slot_wal_keep_size there"))
		case sl.AtRisk:
			out = append(out, degraded("slot_full/"+sl.For, "%s: slot %s retains %s of WAL", sl.Node, sl.Name, topology.SizeText(sl.RetainedBytes)).remedy("check that the disk has enough free space, and find out why "+cmp.Or(sl.For, "the slot")+" is behind"))
		}
	}
	return out
}

// assessRecoverySlots: until each node has a recovery slot for each other, a loss may leave a
// gap that cannot be filled. Slots are made when agents start, which takes some seconds. Two
// nodes need none, and a problem that prevents a slot is reported separately.
func assessRecoverySlots(s Status) (out []Reason) {
	if len(s.Nodes) < 3 || s.Mode == modeObserve {
		return nil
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
			out = append(out, degraded("no_recovery_slot/"+n.Name, "%s: has no recovery slot for %s yet: if a node is lost now, this node may lack the WAL to replay missing transactions there",
				n.Name, strings.Join(without, ", ")).remedy("if this persists: healer doctor"))
		}
	}
	return out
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
func assessNATS(s Status) (out []Reason) {
	switch {
	case !s.NATS.Connected:
		why := "NATS is not connected"
		if s.NATS.Problem != "" {
			why = s.NATS.Problem
		}
		out = append(out, degraded("events", "events: %s", why))
	case !s.NATS.StreamReady:
		out = append(out, degraded("events", "events: the NATS stream has no leader; if that lasts, check that "+
			"most NATS servers run, and reach each other at their cluster addresses"))
	}
	return out
}
