package role

import (
	"slices"
	"time"

	"healer/internal/primary/election"
	"healer/internal/rules/term"
	"healer/planner"
	"healer/topology"
)

// Saved is what the agent has kept from its last run.
type Saved struct {
	// Served is the latest term in which it saw a node serve.
	Served election.Term
	// CaughtUp is the server of the last SaveCaughtUp; nil if there never was one.
	CaughtUp *topology.Identity
}

// Role is the state of one agent. It is not safe for concurrent use.
type Role struct {
	node   string
	tables tables
	tasks  []*task
	lastID uint64

	// tenure is set while the node holds the role, and handover while it is giving it away.
	tenure   *tenure
	handover *handover
	requests []*request
	// forcedUntil is until when an operator's --force is valid for the next election of this node.
	forcedUntil time.Time
	// strandedSince is since when only nodes with marks of earlier terms have been up; zero if there is another.
	strandedSince time.Time
	// stoppedAt is when a stopping agent had no handover left to make.
	stoppedAt time.Time

	reading  reading
	writable writable
	servers  map[string]*server
	order    order
	// These are for writers: all.
	survival   survival
	overtaking overtaking
	// graceUntil is until when a node whose lease has ended keeps its clients, because no other node can have been elected.
	graceUntil time.Time
	// announced is the latest term that is known to have served, since announcedAt. servedAt is when a primary was last seen to serve.
	announced             election.Term
	announcedAt, servedAt time.Time
	// quorumAt is when the policy last was commit: quorum.
	quorumAt time.Time
}

type tables struct {
	takeover, serving, handover, catchUp, survival []row
	duties                                         []duty
}

// New returns the Role of a node's or witness's agent.
func New(node string, saved Saved, lease time.Duration, now time.Time) *Role {
	r := &Role{
		node: node, announced: saved.Served, servedAt: now, servers: map[string]*server{},
		tables:   tables{takeoverTable(), servingTable(), handoverTable(), catchUpTable(), survivalTable(), duties()},
		writable: writable{saved: saved.CaughtUp},
	}
	if saved.Served.Node == node { // an agent that restarts is likely to keep the role
		r.graceUntil = now.Add(lease + lease/5)
	}
	return r
}

// step is one call of Step.
type step struct {
	*Role
	Input
	// own is the observation of the agent's node.
	own     topology.NodeState
	answer  Answer
	actions []Action
}

// Step takes in what has happened, and returns the state of the role and what the agent has to do, in order.
func (r *Role) Step(in Input) (Answer, []Action) {
	s := &step{Role: r, Input: in, answer: Answer{Wake: in.Now.Add(retryLatest)}}
	s.own = s.observed(r.node)
	s.receive()
	s.followElection()
	s.judgeWritable()
	s.answerRequests()
	s.lead()
	s.doDuties()
	s.cancelUnwanted()
	s.report()
	return s.answer, s.actions
}

// followElection begins and ends this node's tenure, and announces a new primary.
func (s *step) followElection() {
	v := s.View
	if s.tenure != nil && s.tenure.win != v.Win {
		if s.tenure.opened {
			s.graceUntil = s.Now.Add(s.Policy.Lease / 5)
		}
		s.tenure = nil
	}
	if s.tenure == nil && v.Win != 0 {
		s.tenure = &tenure{win: v.Win, wonAt: s.Now, progress: progress{began: s.Now}}
	}
	if s.tenure != nil && s.Now.Before(s.forcedUntil) {
		s.tenure.forced = true
	}
	if v.Stage == election.Serving {
		s.servedAt = s.Now
	}
	if v.Served != s.announced {
		s.do(Action{Kind: Announce, Term: term.Record(v.Served), Node: s.announced.Node, Forced: s.forced()})
		s.announced, s.announcedAt, s.forcedUntil = v.Served, s.Now, time.Time{}
	}
}

func (s *step) do(a Action) { s.actions = append(s.actions, a) }

// reached reports whether the given time has come. If not, Step is called again then.
func (s *step) reached(at time.Time) bool {
	if !s.Now.Before(at) {
		return true
	}
	if at.Before(s.answer.Wake) {
		s.answer.Wake = at
	}
	return false
}

func (s *step) observed(node string) topology.NodeState {
	n, _ := s.World.Observation.Node(node)
	return n
}

func (s *step) peers() []string { return without(s.World.Observation.Names(), s.node) }

func (s *step) forced() bool {
	return s.Now.Before(s.forcedUntil) || s.tenure != nil && s.tenure.forced
}

// hasClients reports whether clients depend on which node is the primary. If not, a primary is still elected, but nothing is
// changed on the servers for it.
func (s *step) hasClients() bool { return s.Policy.OneWriter || s.Balancers.Follow }

// endsTerms reports whether a new primary fences, marks and sets sequences. A pause does not matter, because none of this changes
// a row. Nor does mode: advise, if the configuration asks for a promise that depends on it.
func (s *step) endsTerms() bool {
	return s.hasClients() && (s.World.Orders.Policy.Mode == planner.ModeAuto || s.Policy.OneWriter || s.Policy.Quorum)
}

func (s *step) observesOnly() bool { return s.World.Orders.Policy.Mode == planner.ModeObserve }

func (s *step) quorumRequired() bool { return s.Policy.Quorum && !s.World.Orders.QuorumWaived }

func without(names []string, others ...string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(n string) bool { return slices.Contains(others, n) })
}
