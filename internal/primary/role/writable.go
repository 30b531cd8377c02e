package role

import (
	"cmp"
	"slices"
	"time"

	"healer/internal/primary"
	"healer/planner"
	"healer/topology"
)

const (
	// usualLag is how many bytes a node may lag when its agent starts for the first time, and still count as caught up.
	usualLag = 1 << 20
	// If catching up takes longer than longCatchUp, it is repeated to cover what was written in the meantime.
	longCatchUp = 2 * time.Second
)

// writable tracks whether the node may have clients. After each absence or restart, it has to catch up once. From then on it stays
// writable however far it lags, because each load balancer can set its own limit for lag.
type writable struct {
	// saved is as in Saved. Without it, a node with a stopped link would lose its clients whenever its agent restarts.
	saved    *topology.Identity
	recalled bool
	// caughtUp is the server, if it has caught up and has not been absent since. changedAt is when that value was set.
	caughtUp  topology.Identity
	changedAt time.Time
	catching  *catching

	// These say why the node is not writable: it is down, outside the mesh or catching up; its commits would wait; its agent cannot
	// change the server's settings.
	apart, noQuorum, unswitched string
	// crowdedSince is since when the server has had no free connection; zero if it has one.
	crowdedSince time.Time
}

// catching is one attempt of a server to catch up with the providers.
type catching struct {
	progress
	server    topology.Identity
	providers []string
	// before is how long the previous attempt took; 0 for the first.
	before time.Duration
}

func catchUpTable() []row {
	return []row{
		{holds: "it has applied what the nodes that are up had written", check: func(s *step, since time.Time) string {
			return s.applied(s.task(AwaitApplied, "return"), s.writable.catching.providers, since)
		}},
		{holds: "a second reading shows it in the mesh", check: (*step).readAgain},
	}
}

func (s *step) judgeWritable() {
	w := &s.writable
	if s.Policy.Witness {
		w.apart = "it is a witness"
		return
	}
	s.digest()
	s.recall()
	w.apart = s.whyApart()
	if s.own.Reachable && !s.own.InRecovery {
		w.noQuorum = s.whyNoQuorum()
	}
	if w.recalled {
		s.ensure(s.task(SaveCaughtUp, ""), w.changedAt, Action{Server: w.caughtUp})
	}
}

// recall decides whether the node has to catch up when its agent starts.
func (s *step) recall() {
	w := &s.writable
	if w.recalled || !s.own.Reachable {
		return
	}
	w.recalled = true
	lag, _ := primary.Lag(s.World.Observation, s.node)
	if !s.World.ComparisonPending(s.node) && (w.saved == nil && lag <= usualLag || w.saved != nil && *w.saved == s.own.Identity) {
		s.setCaughtUp(s.own.Identity)
	}
}

func (s *step) setCaughtUp(server topology.Identity) {
	if w := &s.writable; w.caughtUp != server {
		w.caughtUp, w.changedAt = server, s.Now
	}
}

func (s *step) whyApart() string {
	w := &s.writable
	outside := cmp.Or(unless(w.recalled, "its agent has not read the state of the cluster yet"), s.reading.outside)
	if outside != "" || s.Probes.Absent {
		s.setCaughtUp(topology.Identity{})
	}
	why := cmp.Or(s.Probes.Unwell, outside, unless(s.Probes.Server.Known(), "its agent cannot log in to the server"))
	if why == "" && s.Now.Before(s.forcedUntil) {
		s.setCaughtUp(s.Probes.Server)
	}
	if why != "" || w.caughtUp == s.Probes.Server {
		w.catching = nil
		return why
	}
	return s.catchUp()
}

// catchUp returns why the server may not have applied what the running nodes have written.
func (s *step) catchUp() string {
	c, providers := s.writable.catching, s.providers()
	if c == nil || c.server != s.Probes.Server || !slices.Equal(c.providers, providers) {
		c = &catching{progress: progress{began: s.Now}, server: s.Probes.Server, providers: providers}
		s.writable.catching = c
	}
	if why := s.pass(s.tables.catchUp, &c.progress, false); why != "" {
		s.watch(c.began)
		return "it is catching up: " + why
	}
	if took := s.Now.Sub(c.began); took > longCatchUp && (c.before == 0 || took < c.before) {
		c.progress, c.before = progress{began: s.Now}, took
		return s.catchUp()
	}
	s.setCaughtUp(c.server)
	return ""
}

// providers returns the nodes whose writes this node should currently be receiving.
func (s *step) providers() []string {
	return slices.DeleteFunc(s.peers(), func(peer string) bool {
		_, reads := s.own.From(peer)
		_, unknown := s.own.UnknownTo(peer)
		expected := !s.observed(peer).Reachable && s.World.State(peer) == planner.StateUp && !slices.Contains(s.Probes.Unanswered, peer)
		return !reads && !unknown || !expected && !primary.Sends(s.World, peer, s.own)
	})
}

// whyNoQuorum says why commits on this node would block, or would not wait although they must.
func (s *step) whyNoQuorum() string {
	const notSet = "its synchronous_standby_names does not list another node yet"
	if s.quorumRequired() && !s.reading.waits {
		// A primary that serves keeps its clients if the setting can be made at once.
		aboutToBeSet := s.tenure != nil && s.tenure.served && s.task(SetStandbyNames, "").Err == nil && s.confirmersNeeded() > 0
		return unless(aboutToBeSet, notSet)
	}
	return s.reading.lacking
}

func (s *step) maintained() bool { return slices.Contains(s.World.Orders.Policy.Maintenance, s.node) }

// whyUnfit returns why the node cannot be elected, or keep the role; empty if it can. A node that holds the role stays fit when it
// only has to hand over.
func (s *step) whyUnfit() string {
	w, unverified := &s.writable, ""
	if !s.forced() && (s.tenure == nil || !s.tenure.served) {
		unverified = primary.WhyUnverified(s.World.Observation, s.node)
	}
	if s.tenure != nil {
		return cmp.Or(w.apart, unverified)
	}
	return cmp.Or(unless(!s.maintained(), "it is under maintenance"), w.apart, s.refusal(), w.unswitched, w.noQuorum, unverified, s.missesTables())
}

// missesTables counts only while a better successor exists, because all followers miss a table for a while if no trigger has recorded it.
func (s *step) missesTables() string {
	if !s.Policy.OneWriter || s.forced() || !slices.Contains(s.MissTables, s.node) {
		return ""
	}
	better := without(without(s.View.Fit, s.MissTables...), s.View.Served.Node)
	return unless(len(better) == 0, "it does not receive all tables ("+topology.FindingUnreceived+")")
}
