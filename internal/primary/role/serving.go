package role

import (
	"cmp"
	"slices"
	"time"

	"healer/internal/primary"
	"healer/internal/primary/election"
	"healer/internal/rules/term"
	"healer/planner"
)

// writableEvery is how often the primary checks that nothing has made its server read-only.
const writableEvery = 100 * time.Millisecond

// tenure is the state of a node from one election that it has won until it loses the role.
type tenure struct {
	win    uint64
	wonAt  time.Time
	forced bool

	// predecessors are the earlier primaries whose terms have to end, once they are known. lost are those of them that do not send
	// their WAL to this node, and lack is what it may lack of them.
	known              bool
	predecessors, lost []string
	lack               primary.Lack
	// progress is that in the takeover's table, with this value of step.endsTerms.
	progress
	endsTerms bool
	// closedAt is since when the predecessors have had no clients.
	closedAt time.Time

	// serving is the progress in the table for serving. It begins when the takeover is complete.
	serving progress
	// record is the mark of this term. recorded is set once the servers have it.
	record   term.Record
	recorded bool
	// opened is set while the node is meant to have clients. served is set once it has served.
	opened, served bool
}

func (t *tenure) live() []string { return without(t.predecessors, t.lost...) }

// servingTable has the conditions that are checked for as long as a node is the primary.
func servingTable() []row {
	return []row{
		{holds: "the servers name it as the latest primary", check: (*step).termRecorded},
		{holds: "only nodes that may confirm its commits are listed", check: (*step).confirmersListed, beside: true},
		{holds: "its server is writable", check: (*step).serverWritable},
		{holds: "a new session on its server can write", check: (*step).admitsClients, beside: true},
	}
}

// lead decides whether the node that holds the role serves, and tells the election.
func (s *step) lead() {
	s.handOver()
	t := s.tenure
	if t == nil {
		return
	}
	why := s.whyNotServing()
	if why != "" {
		if why != s.View.Why {
			s.do(Action{Kind: Withdraw, Win: t.win, Text: why})
		}
		return
	}
	s.answer.Serves = t.win
	if s.View.Stage != election.Serving {
		s.do(Action{Kind: Serve, Win: t.win, Term: term.Record{Number: t.record.Number, Node: s.node}})
		return
	}
	t.served, s.forcedUntil = true, time.Time{}
	if len(s.View.Owed) > 0 && (t.forced || s.predecessorsAppliedEverywhere()) {
		s.do(Action{Kind: ForgetPredecessors, Win: t.win})
	}
}

func (s *step) whyNotServing() string {
	t := s.tenure
	switch {
	case s.handover != nil && !s.handover.withdrawnAt.IsZero():
		return handingOver
	case s.whyUnfit() != "":
		t.opened = false
		return s.whyUnfit()
	case t.serving.began.IsZero():
		if why := s.takeOver(); why != "" {
			return why
		}
		t.serving.began = s.Now
	}
	return s.pass(s.tables.serving, &t.serving, t.forced)
}

// termRecorded does not interrupt a primary that already serves when the first load balancer appears. Clients wait only for as many
// servers as their commits will; the others get the record meanwhile.
func (s *step) termRecorded(since time.Time) string {
	const why = "it is recording on the servers that it is the new primary"
	if !s.endsTerms() || s.tenure.recorded {
		return ""
	}
	record, known := s.ownRecord()
	if !known {
		return unless(s.tenure.served, why)
	}
	var stored []string
	for _, node := range s.reachable() {
		if s.ensure(s.task(RecordTerm, node), since, Action{Term: record, Node: node, Limit: nodeLimit}) {
			stored = append(stored, node)
		}
	}
	if !s.storedOnEnough(stored) {
		return unless(s.tenure.served, why)
	}
	s.tenure.recorded = true
	return ""
}

// ownRecord numbers this node's term after those on the servers. It does so once, so that every attempt writes the same record.
func (s *step) ownRecord() (_ term.Record, known bool) {
	t := s.tenure
	if t.record.Node != "" {
		return t.record, true
	}
	last, known := s.recordedTerms(t.wonAt)
	if !known {
		return term.Record{}, false
	}
	t.record = term.Record{Number: s.View.Term.Number, Node: s.node}
	for _, r := range last {
		if r.Node != s.node {
			r.Number++
		}
		t.record.Number = max(t.record.Number, r.Number)
	}
	return t.record, true
}

// confirmersListed is met by a duty. Once the node serves, that duty follows each change without an interruption.
func (s *step) confirmersListed(time.Time) string {
	if !s.quorumRequired() || s.tenure.served && !s.task(SetStandbyNames, "").stuck() {
		return ""
	}
	return unless(s.listsOnlyConfirmers(), "it is setting synchronous_standby_names")
}

func (s *step) serverWritable(since time.Time) string {
	const why = "its server is being made writable"
	if !s.tenure.opened && (s.task(SetReadOnly, s.node).running != 0 || s.task(EndSessions, s.node).running != 0) {
		s.server(s.node).opening = s.Now
		return why
	}
	s.tenure.opened = true
	if !s.Policy.OneWriter {
		return ""
	}
	t := s.task(SetWritable, "")
	since = latest(since, s.task(SetReadOnly, s.node).ended)
	if s.keep(t, since, writableEvery, Action{Win: s.tenure.win, Limit: slowLimit}) {
		return ""
	}
	// A load balancer closes all sessions when /primary fails, which one failed check of a busy server is not worth.
	brief := s.View.Stage == election.Serving && !t.stuck() && (t.Err == nil || !s.reached(t.failingSince.Add(refusedFor)))
	return unless(brief, cmp.Or(s.writable.unswitched, why))
}

// admitsClients is met by a duty.
func (s *step) admitsClients(time.Time) string {
	if s.hasClients() && !s.tenure.served && !s.task(Connect, "").triedSince(s.tenure.wonAt) {
		return "it is testing whether its server accepts new connections"
	}
	return s.refusal()
}

// predecessorsAppliedEverywhere reports whether later primaries need not wait for this one's predecessors. Failed nodes can be
// ignored, because they must catch up before they become writable again.
func (s *step) predecessorsAppliedEverywhere() bool {
	peers := slices.DeleteFunc(s.peers(), func(peer string) bool { return s.World.State(peer) == planner.StateFailed })
	for _, peer := range peers {
		if primary.Lacks(s.World, peer, without(s.View.Owed, peer)).Why != "" {
			return false
		}
	}
	live := without(s.View.Owed, s.lostAmong(s.View.Owed)...)
	return len(live) == 0 || s.ensure(s.task(AwaitApplied, "everywhere"), s.tenure.serving.began, Action{Nodes: live, Subscribers: peers})
}
