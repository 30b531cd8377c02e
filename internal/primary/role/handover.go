package role

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"healer/internal/codes"
	"healer/internal/primary"
	"healer/internal/primary/election"
)

const (
	// lagLimit is how long the successor may take to catch up before a handover, and a prepared transaction to end.
	lagLimit = 2 * time.Second
	// quietLimit is how long a handover waits for sessions that are still busy after the load balancers have stopped sending
	// clients. It is short, because such sessions may belong to clients that write on any node.
	quietLimit = 400 * time.Millisecond

	handingOver = "it is handing the primary role over to another node"
)

// handover is the state of a node that gives the role away. It outlasts a lapse of the lease.
type handover struct {
	progress
	// to is the successor; empty if there is none.
	to string
	// request is nil if the node resigns by itself.
	request *request
	// refused is why the node stays the primary after all.
	refused error
	// withdrawnAt is when it stopped serving. toldAt is when it began to wait for its clients, by the server's clock.
	withdrawnAt, toldAt time.Time
	// prepared are the prepared transactions that have been there since the handover began; nil before they are read.
	prepared *[]string
}

// optional reports whether the handover is given up if it could lose an update or take long.
func (h *handover) optional() bool { return h.request != nil && !h.request.Force }

// handoverTable has the conditions under which a primary gives the role away. It serves until the first three are met.
func handoverTable() []row {
	return []row{
		{holds: "its schema changes have reached the other nodes", check: (*step).schemaReplicated, force: waived},
		{holds: "the successor keeps up", check: (*step).successorKeepsUp},
		{holds: "no prepared transaction stays open", check: (*step).preparedEnded, beside: true, force: waived},
		{holds: "no new client arrives", check: (*step).withdrawn},
		{holds: "the transactions of its clients have ended", check: (*step).drained},
	}
}

// handOver begins a handover if the node cannot keep the role, and continues the one that has begun.
func (s *step) handOver() {
	if s.handover == nil && s.mustResign() {
		s.handover = &handover{progress: progress{began: s.Now}, to: s.successor("")}
	}
	h := s.handover
	switch {
	case h == nil:
		return
	case s.tenure == nil && s.View.Node != "":
	case s.tenure == nil || s.tenure.served || !h.withdrawnAt.IsZero():
		why := s.pass(s.tables.handover, &h.progress, !h.optional())
		if why != "" && h.refused == nil {
			return
		}
	}
	s.handover = nil
	if h.request != nil {
		h.request.Err, h.request.withdrawnAt, h.request.handing = h.refused, h.withdrawnAt, false
		s.reached(s.Now.Add(time.Millisecond))
	}
	if h.refused == nil && (s.tenure != nil || s.View.Node == "") {
		s.do(Action{Kind: Yield, Node: h.to})
		s.tenure, s.forcedUntil, s.graceUntil = nil, time.Time{}, time.Time{}
	}
}

// mustResign reports whether this node has to give up the role. It keeps the role while no other node could take it, unless it is
// under maintenance. Clients that use up all connections would do the same on the next primary.
func (s *step) mustResign() bool {
	if s.tenure == nil {
		return false
	}
	broken := s.writable.unswitched != "" || s.refusal() != "" && !s.task(Connect, "").Crowded
	return s.maintained() || s.successor("") != "" && (broken || s.leaves())
}

// successor returns wanted if that node can take over. If wanted is empty, it returns the first node that can, or "".
func (s *step) successor(wanted string) string {
	for _, n := range s.View.Fit {
		if n != s.node && (wanted == "" || wanted == n) {
			return n
		}
	}
	return ""
}

// giveUp ends an optional handover, and lets any other go on. Its result is that of the row.
func (s *step) giveUp(code, remedy, cause string) string {
	if !s.handover.optional() {
		return ""
	}
	s.handover.refused = codes.New(code).Remedy(remedy).Errorf("%s, so %s stays the primary", cause, s.node)
	return cause
}

func (s *step) schemaReplicated(since time.Time) string {
	t := s.task(AwaitSchema, "handover")
	if t.triedSince(since) && t.Err != nil {
		return s.giveUp("successor_behind", "try again when `healer status` no longer shows the schema change", "a schema change is still being replicated to the other nodes")
	}
	return unless(!s.hasClients() || s.ensure(t, since, Action{Nodes: []string{s.node}, Limit: s.Policy.HandoverSchemaWait}), handingOver)
}

func (s *step) successorKeepsUp(since time.Time) string {
	h, t := s.handover, s.task(AwaitApplied, "handover")
	switch {
	case h.to == "" || h.request != nil && h.request.Force || !h.withdrawnAt.IsZero():
		return ""
	case !t.triedSince(since) || t.Err == nil:
		return unless(s.ensure(t, since, Action{Nodes: []string{s.node}, Subscribers: []string{h.to}, Limit: lagLimit}), handingOver)
	case h.request == nil:
		h.to = cmp.Or(primary.Ahead(s.World, h.to, []string{s.node}, without(s.View.Fit, s.node)), h.to)
	}
	return s.giveUp("successor_behind", "run `healer status` to see why replication is lagging, or name another node",
		fmt.Sprintf("%s has not caught up within %s (%v)", h.to, lagLimit, t.Err))
}

// preparedEnded refuses a switchover before clients notice it. A prepared transaction is not replicated, so its transaction
// manager could not commit it on the next primary.
func (s *step) preparedEnded(since time.Time) string {
	h, t := s.handover, s.task(ReadSessions, "prepared")
	if t.succeededSince(since) {
		if h.prepared == nil {
			h.prepared = new(slices.Clone(t.Sessions.Prepared))
		}
		*h.prepared = slices.DeleteFunc(*h.prepared, func(gid string) bool { return !slices.Contains(t.Sessions.Prepared, gid) })
	}
	switch {
	case h.prepared != nil && len(*h.prepared) == 0:
		return ""
	case !s.reached(since.Add(lagLimit)):
		s.keep(t, since, retrySoonest, Action{Limit: nodeLimit})
		return handingOver
	case h.prepared == nil:
		return s.giveUp("clients_remain", "try again", "the sessions on "+s.node+" cannot be listed")
	}
	return s.giveUp("clients_remain", "end them with COMMIT PREPARED or ROLLBACK PREPARED, and try again", stillPrepared(*h.prepared))
}

func stillPrepared(gids []string) string {
	return fmt.Sprintf("the prepared transactions %q are still open and cannot be committed on another node", gids)
}

// withdrawn stops serving, and waits until the server is read-only or every load balancer has asked again.
func (s *step) withdrawn(since time.Time) string {
	h := s.handover
	if h.withdrawnAt.IsZero() {
		h.withdrawnAt, s.graceUntil = s.Now, time.Time{}
	}
	if s.tenure != nil {
		s.tenure.opened = false
	}
	overdue := s.reached(since.Add(s.Policy.Drain * 3 / 4))
	if !s.Policy.OneWriter {
		s.reached(s.Now.Add(retrySoonest))
		return unless(s.View.Stage != election.Serving && !s.Balancers.Misled || overdue, handingOver)
	}
	switch t := s.task(SetReadOnly, s.node); { // which is a duty
	case t.succeededSince(since):
		return ""
	case overdue || t.triedSince(since) && t.stuck():
		return s.giveUp("read_only_unset", "see `healer doctor`", fmt.Sprintf("the server could not be made read-only (%v)", cmp.Or(t.Err, errors.New("it does not answer"))))
	}
	return handingOver
}

// drained waits for the write transactions that were open when the last client arrived. It waits for busy sessions only if nobody
// will end them.
func (s *step) drained(since time.Time) string {
	h, t := s.handover, s.task(ReadSessions, "drain")
	remain := "the sessions on " + s.node + " cannot be listed"
	if t.succeededSince(since) {
		if h.toldAt.IsZero() {
			h.toldAt = t.Sessions.Now
		}
		remain = s.remainingClients(t.Sessions)
	}
	switch {
	case remain == "":
		return ""
	case s.reached(h.withdrawnAt.Add(s.Policy.Drain)) || t.triedSince(since) && t.Err != nil:
		return s.giveUp("clients_remain", "try again, or raise `primary.drain`", fmt.Sprintf("%s after %s", remain, s.Now.Sub(h.withdrawnAt).Round(time.Second)))
	}
	s.keep(t, since, retrySoonest, Action{Before: h.toldAt, Limit: nodeLimit})
	return handingOver
}

func (s *step) remainingClients(got Sessions) string {
	waited, quiet := got.Now.Sub(s.handover.toldAt), min(quietLimit, s.Policy.Drain/2)
	if s.hasClients() && s.Policy.EndsSessions {
		quiet = 0
	}
	allTold := s.Policy.OneWriter || !s.Balancers.Misled
	switch {
	case len(got.Writers) > 0:
		return fmt.Sprintf("transactions are still writing (process ids %v)", got.Writers)
	case len(got.Prepared) > 0:
		return stillPrepared(got.Prepared)
	}
	return unless(!got.Busy && waited > 0 || allTold && waited >= quiet, "clients are still active, and a load balancer has not repeated its health check")
}

// leaves reports whether the primary hands over because its agent stops. It does not if nobody would notice that the agent is
// absent, and it tries only once: if the other agents are stopping too, the role stays with this node.
func (s *step) leaves() bool {
	return s.Stopping && s.stoppedAt.IsZero() && (s.Policy.OneWriter || s.Balancers.Any)
}

// hasLeft reports whether a stopping agent is done, and whether its node is still a candidate.
func (s *step) hasLeft() (left, candidate bool) {
	v := s.View
	if !s.Stopping || s.handover != nil {
		return false, true
	}
	if s.stoppedAt.IsZero() {
		s.stoppedAt = s.Now
	}
	s.reached(s.Now.Add(retrySoonest))
	awaitsSuccessor := v.Served.Node == s.node && s.successor("") != "" && s.Now.Before(s.stoppedAt.Add(s.Policy.Lease))
	switch {
	case s.tenure != nil:
		return true, true
	case awaitsSuccessor:
		return false, true
	}
	return !slices.Contains(v.Fit, s.node), false
}
