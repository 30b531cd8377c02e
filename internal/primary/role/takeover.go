package role

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/internal/primary"
	"healer/internal/rules/quorum"
	"healer/internal/rules/term"
)

// balancersLimit is how long load balancers may take to notice that the old primary is down. It allows for three health checks
// that time out.
const balancersLimit = 5 * time.Second

const beingRead = "it is checking the state of the other nodes"

// takeoverTable has the conditions under which an elected node begins to serve. A switchover, a failover, maintenance and the
// shutdown of an agent all lead here.
func takeoverTable() []row {
	return []row{
		{holds: "its predecessors have no clients", check: (*step).predecessorsClosed, force: attempted},
		{holds: "no subscription reads from a lost predecessor", check: (*step).predecessorsFenced, beside: true, force: attempted},
		{holds: "it has what its own agent has stored", check: (*step).ownStoresApplied},
		{holds: "enough of a lost predecessor's confirmers are read", check: (*step).confirmersRead, beside: true, force: waived},
		{holds: "it has every transaction of a lost predecessor that a survivor has", check: (*step).hasLostTransactions, beside: true, force: waived},
		{holds: "the schema changes of its live predecessors have arrived", check: (*step).hasSchema, beside: true, force: waived},
		{holds: "it has applied all that its live predecessors wrote", check: (*step).hasLiveTransactions, force: waived},
		{holds: "a second reading of the nodes agrees", check: (*step).readAgain},
		{holds: "enough confirmers have those transactions too", check: (*step).confirmersLevel, force: waived},
		{holds: "its sequences are ahead of its predecessors'", check: (*step).sequencesAhead},
		{holds: "the end of their terms is marked", check: (*step).termsEnded, beside: true},
	}
}

// takeOver returns why the terms of the predecessors have not ended yet.
func (s *step) takeOver() string {
	t := s.tenure
	if !s.knowsPredecessors() {
		return beingRead
	}
	if len(t.predecessors) == 0 {
		return ""
	}
	t.lack = primary.Lacks(s.World, s.node, t.predecessors)
	// Only the lost ones count here. Two nodes that have both held the role would otherwise pass it back and forth.
	lost := s.lostAmong(t.predecessors)
	if t.lack.Why != "" && s.yieldsToBetter(lost, t.wonAt) {
		return t.lack.Why
	}
	// What has been proven of a live predecessor says nothing about a lost one, and the other way round.
	if !slices.Equal(lost, t.lost) || s.endsTerms() != t.endsTerms {
		t.lost, t.endsTerms, t.progress = lost, s.endsTerms(), progress{began: s.Now}
	}
	why := s.pass(s.tables.takeover, &t.progress, t.forced)
	if why != "" {
		s.watch(t.wonAt)
	}
	return why
}

// lostAmong returns those of the nodes that do not send their WAL to this one.
func (s *step) lostAmong(nodes []string) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return primary.Sends(s.World, n, s.own) })
}

// yieldsToBetter gives the role to a node that has more of the origins' transactions, if there is one. This node normally gets
// two leases to catch up first. After a loss, a node that could serve at once gets the role at once, unless this one is preferred.
func (s *step) yieldsToBetter(origins []string, waitingSince time.Time) bool {
	t := s.tenure
	other := primary.Ahead(s.World, s.node, origins, s.View.Fit)
	if other == "" || t.forced {
		return false
	}
	lack := primary.Lacks(s.World, other, t.predecessors)
	ready := lack.Why == "" && len(lack.Live) == 0 && !slices.Contains(t.predecessors, other) &&
		s.unreadConfirmers(s.lostAmong(t.predecessors)) == ""
	if (!ready || s.Policy.Preferred) && !s.reached(waitingSince.Add(2*s.Policy.Lease)) {
		return false
	}
	s.do(Action{Kind: Yield, Node: other})
	return true
}

// predecessorsClosed also begins the wait of hasLiveTransactions, which depends on no row in between. Between distant nodes that saves
// clients two round trips.
func (s *step) predecessorsClosed(since time.Time) string {
	t := s.tenure
	if why := s.closePredecessors(since); why != "" {
		t.closedAt = time.Time{}
		return why
	}
	if t.closedAt.Before(since) {
		t.closedAt = s.Now
	}
	s.applied(s.task(AwaitApplied, "takeover"), t.live(), t.closedAt)
	return ""
}

// closePredecessors skips a server for as long as it cannot be reached.
func (s *step) closePredecessors(since time.Time) (why string) {
	if !s.hasClients() || !s.Policy.EndsSessions {
		return ""
	}
	for _, old := range s.tenure.predecessors {
		n, known := s.observed(old), s.server(old)
		switch {
		case !n.Reachable || n.InRecovery:
		case !s.Policy.OneWriter && !s.View.Handed && s.Balancers.Elsewhere && !s.reached(since.Add(balancersLimit)):
			s.reached(s.Now.Add(retrySoonest))
			why = "a load balancer still sends clients to " + old
		default:
			known.hadClients = latest(known.hadClients, since)
			why = cmp.Or(s.closed(old, since), why)
		}
	}
	return why
}

// predecessorsFenced does what the recovery of a lost predecessor would do too, but that may start late, or be paused.
func (s *step) predecessorsFenced(since time.Time) string {
	const why = "it is disabling the subscriptions to the old primary"
	t := s.task(Fence, "")
	if !s.endsTerms() {
		return ""
	}
	if t.running != 0 || !s.readSince(t.ended) {
		t.wanted = true
		return why
	}
	links := primary.Unfenced(s.World, s.tenure.lost)
	if len(links) > 0 {
		s.start(t, t.ended.Add(s.retryPause(since)), Action{Links: links})
	}
	return unless(len(links) == 0, why)
}

func (s *step) confirmersRead(time.Time) string { return s.unreadConfirmers(s.tenure.lost) }

// unreadConfirmers says which nodes may be the only ones with a commit that a lost node has acknowledged; empty if there are none.
func (s *step) unreadConfirmers(lost []string) string { return s.awaited(lost).Why }

func (s *step) awaited(lost []string) quorum.Wait {
	obs := s.World.Observation
	if s.Policy.Quorum && len(lost) > 0 {
		obs = quorum.AllWidened(obs)
	}
	for _, old := range lost {
		wait := quorum.Awaited(s.World.Memory[old].Quorum, old, obs)
		if wait.Why == "" && s.Policy.Quorum && s.own.Reachable && old != s.node {
			wait = quorum.Awaited(quorum.Majority(s.own, old, obs), old, obs)
		}
		if wait.Why != "" {
			return wait
		}
	}
	return quorum.Wait{}
}

func (s *step) hasLostTransactions(time.Time) string { return s.tenure.lack.Why }

// hasSchema is also met when the wait has failed: a schema change that is stuck must not leave the cluster without a primary.
func (s *step) hasSchema(since time.Time) string {
	t := s.task(AwaitSchema, "takeover")
	if !s.hasClients() || t.triedSince(since) {
		return ""
	}
	s.ensure(t, since, Action{Nodes: s.tenure.live(), Limit: s.Policy.TakeoverSchemaWait})
	if !s.reached(since.Add(checkEvery)) {
		return beingRead
	}
	return "a schema change is still being replicated to it"
}

func (s *step) hasLiveTransactions(since time.Time) string {
	why := s.applied(s.task(AwaitApplied, "takeover"), s.tenure.live(), cmp.Or(s.tenure.closedAt, since))
	if why != "" {
		s.yieldsToBetter(s.tenure.predecessors, since)
	}
	return why
}

// applied returns why this node may lack something that the origins had committed at the given time. The text has only the code of
// an error, because it is served without authentication.
func (s *step) applied(t *task, origins []string, since time.Time) string {
	if len(origins) == 0 || s.ensure(t, since, Action{Nodes: origins, Subscribers: []string{s.node}}) {
		return ""
	}
	return s.node + " has not yet applied all transactions from " + strings.Join(origins, " and ") + t.code(since)
}

// readAgain is needed because the nodes are not read at one instant, and because a wait for replication also ends at a fence.
func (s *step) readAgain(since time.Time) string { return unless(s.readSince(since), beingRead) }

// confirmersLevel costs clients nothing, since their commits would wait for those nodes. Without it, this node could be lost next
// as the only one that may be elected.
func (s *step) confirmersLevel(time.Time) string {
	var behind []string
	missing := s.confirmersNeeded()
	for _, peer := range without(s.peers(), s.tenure.lost...) {
		if quorum.Withheld(s.own, peer, s.World.Observation) == "" && primary.Level(s.World, peer, s.node, s.tenure.predecessors) {
			missing--
		} else {
			behind = append(behind, peer)
		}
	}
	if missing <= 0 || !s.endsTerms() {
		return ""
	}
	if len(behind) < missing {
		behind = append(behind, s.tenure.lost...)
	}
	return fmt.Sprintf("%d of %s must first catch up with the old primary, in order to confirm the new primary's commits", missing, strings.Join(behind, ", "))
}

// confirmersNeeded is how many other nodes must have each commit, and each mark of a takeover.
func (s *step) confirmersNeeded() int {
	if !s.quorumRequired() {
		return 0
	}
	return s.reading.needed
}

func (s *step) sequencesAhead(since time.Time) string {
	t := s.task(TakeSequences, "")
	done := !s.endsTerms() || s.ensure(t, since, Action{Nodes: s.tenure.live(), Lost: s.tenure.lost})
	return unless(done, "it is advancing its sequences"+t.code(since))
}

// termsEnded reads the nodes once more after the marks. A predecessor that has rejoined just before them is live after all, and
// the takeover begins again.
func (s *step) termsEnded(since time.Time) string {
	if !s.endsTerms() {
		return ""
	}
	t := s.task(Mark, "")
	if t.succeededSince(since) && !s.storedOnEnough(without(s.reachable(), t.Nodes...)) {
		t.fail()
	}
	marks, holds := primary.EndTerms(s.World, s.node, s.tenure.predecessors)
	returned := slices.DeleteFunc(slices.Clone(s.tenure.lost), func(old string) bool {
		return s.tenure.forced || !s.observed(old).Reachable || term.WasDeposed(s.World.Observation, old)
	})
	done := len(marks) == 0 && t.running == 0 || s.ensure(t, since, Action{Marks: marks, Links: holds, Nodes: returned, Limit: nodeLimit})
	return unless(done && s.readSince(t.ended), "it is recording the last transaction of the old primary"+t.code(since))
}

// storedOnEnough reports whether a mark on those nodes is as safe as a commit of this node.
func (s *step) storedOnEnough(nodes []string) bool {
	return slices.Contains(nodes, s.node) && len(nodes) > s.confirmersNeeded()
}

// reachable returns the nodes that can store a mark.
func (s *step) reachable() (nodes []string) {
	for _, n := range s.World.Observation.Nodes {
		if n.Reachable && !n.InRecovery && !s.World.Observation.Rebuilding(n.Name) {
			nodes = append(nodes, n.Name)
		}
	}
	return nodes
}

// knowsPredecessors finds out which earlier primaries' terms have to end: those that the voters remember, and the one that is
// recorded on the servers.
func (s *step) knowsPredecessors() bool {
	t := s.tenure
	if t.known {
		return true
	}
	records, recalled := s.recordedTerms(t.wonAt)
	if !recalled {
		return false
	}
	var last []string
	for _, r := range records {
		last = append(last, r.Node)
	}
	t.known = true
	if slices.Equal(last, []string{s.node}) && s.View.Served.Node == s.node { // it only resumes its own term
		return true
	}
	for _, peer := range s.peers() {
		ended := len(last) > 0 && term.WasDeposed(s.World.Observation, peer) && peer != s.View.Served.Node
		if slices.Contains(last, peer) || slices.Contains(s.View.Owed, peer) && !ended {
			t.predecessors = append(t.predecessors, peer)
		}
	}
	return true
}

// recordedTerms returns the latest records, once a majority of the servers, or all that are not lost, are read.
func (s *step) recordedTerms(since time.Time) (last []term.Record, known bool) {
	if !s.readSince(since) {
		return nil, false
	}
	if !s.endsTerms() {
		return nil, true
	}
	all := s.World.Observation.Names()
	unread := slices.DeleteFunc(slices.Clone(all), func(node string) bool {
		_, hidden := s.observed(node).Unread()
		return s.observed(node).Reachable && !hidden
	})
	if 2*len(unread) >= len(all) && len(without(unread, s.World.Lost()...)) > 0 && !s.forced() {
		s.watch(since)
		return nil, false
	}
	return term.LatestRecords(s.World.Observation), true
}
