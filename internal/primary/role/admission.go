package role

import (
	"cmp"
	"time"
)

// refusedFor is how long a server may be too busy for a new session before that counts as a refusal.
const refusedFor = 5 * time.Second

// testServer tries what a client would try. The detector does not notice a server that refuses new sessions or all writes, because
// such a server still answers its probes.
func (s *step) testServer() {
	s.testSettings()
	if !s.hasClients() {
		return
	}
	connect, disk, w := s.task(Connect, ""), s.task(TestDisk, ""), &s.writable
	since, every := s.server(s.node).startedAt, recheckEvery
	if s.tenure != nil {
		since = latest(since, s.tenure.wonAt)
	}
	if s.tenure != nil || connect.Why != "" || connect.Err != nil && !connect.stuck() {
		every = checkEvery
	}
	if !connect.triedSince(since) {
		every = 0
	}
	s.start(connect, connect.ended.Add(every), Action{Limit: refusedFor})
	switch {
	case !connect.Crowded:
		w.crowdedSince = time.Time{}
	case w.crowdedSince.IsZero():
		w.crowdedSince = s.Now
	}
	rollbacks := disk.Rollbacks
	if disk.Why != "" {
		rollbacks = -1
	}
	s.start(disk, disk.ended.Add(recheckEvery), Action{Rollbacks: rollbacks, Limit: recheckEvery})
}

// refusal returns why a new client could not connect to the own server and write there; empty if it could. A login that is refused
// for good is the agent's own problem, such as an old password, and says nothing about clients.
func (s *step) refusal() string {
	connect, crowded := s.task(Connect, ""), s.writable.crowdedSince
	switch {
	case !s.hasClients():
		return ""
	case connect.Crowded && (crowded.IsZero() || connect.began.Sub(crowded) < refusedFor):
		return ""
	case connect.Err != nil && !connect.stuck() && connect.began.Sub(connect.failingSince) >= refusedFor:
		return "its server does not accept new connections"
	}
	return cmp.Or(connect.Why, s.task(TestDisk, "").Why)
}

// testSettings keeps a node from being elected again and again while its agent cannot change the server's settings. It gets
// another chance when a reload works.
func (s *step) testSettings() {
	open, names := s.task(SetWritable, ""), s.task(SetStandbyNames, "")
	if again := open.ended.Add(recheckEvery); open.stuck() && s.reached(again) && s.ensure(s.task(Reload, ""), again, Action{Limit: slowLimit}) {
		*open = task{kind: open.kind, running: open.running, started: open.started, ended: open.ended}
	}
	switch {
	case open.stuck():
		s.writable.unswitched = "its server stays read-only (read_only_unset)"
	case names.stuck() && s.quorumRequired() && !s.listsOnlyConfirmers():
		s.writable.unswitched = "its synchronous_standby_names does not change on a configuration reload (quorum_unset)"
	default:
		s.writable.unswitched = ""
	}
}
