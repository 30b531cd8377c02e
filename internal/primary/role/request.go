package role

import (
	"cmp"
	"time"

	"healer/internal/codes"
	"healer/internal/primary"
	"healer/internal/primary/election"
)

const (
	// RequestLimit is how long a Request waits for the new primary, so that the operator gets an answer in time.
	RequestLimit = 12 * time.Second
	// forcedFor is how long an operator's --force stays valid while this node waits to be elected.
	forcedFor = 15 * time.Second
)

// request is a Request that has no final Reply yet.
type request struct {
	Reply
	Force, DryRun bool
	arrived       time.Time
	// accepted is set once it only waits for the new primary, and handing while this node's handover runs.
	accepted, handing bool
	withdrawnAt       time.Time
}

func (s *step) answerRequests() {
	for _, r := range s.Requests {
		s.requests = append(s.requests, &request{Reply: Reply{ID: r.ID, To: r.To}, Force: r.Force, DryRun: r.DryRun, arrived: s.Now})
	}
	var open []*request
	for _, r := range s.requests {
		if s.settle(r) {
			s.answer.Replies = append(s.answer.Replies, r.Reply)
		} else {
			open = append(open, r)
		}
	}
	s.requests = open
}

// settle takes a request a step further, and reports whether its Reply is final.
func (s *step) settle(r *request) bool {
	v := s.View
	overdue := s.reached(r.arrived.Add(RequestLimit))
	switch {
	case r.Err != nil:
	case !r.accepted && s.handover == nil:
		return s.consider(r)
	case !r.accepted || r.handing:
		return false
	case v.Stage == election.Serving && v.Node != r.To:
		r.Err = codes.New("successor_behind").Remedy("see `healer status`").
			Errorf("%s did not become the primary: the primary is %s", r.To, v.Node)
	case v.Stage == election.Serving:
	case !overdue:
		return false
	default:
		why, remedy := s.whyNoPrimary()
		r.Err = codes.New("no_primary").Remedy(remedy).Errorf("there is no primary yet: %s", why)
	}
	if !r.withdrawnAt.IsZero() {
		r.Paused = s.Now.Sub(r.withdrawnAt).Round(time.Millisecond)
	}
	return true
}

// consider accepts or refuses a new request, and reports whether its Reply is final.
func (s *step) consider(r *request) bool {
	v := s.View
	if v.Stage == election.Serving {
		r.From = v.Node
	}
	if r.From != "" && r.From == r.To {
		return true
	}
	if r.Force && r.To == s.node {
		r.MayLose, r.Err = s.mayLose(), s.whyNotForced()
		if r.Err != nil || r.DryRun {
			return true
		}
		s.force()
		r.accepted = v.Node == "" && v.Voters >= v.Needed || v.Node == s.node
	}
	switch why, remedy := s.whyNoPrimary(); {
	case r.accepted:
		return false
	case s.tenure == nil && v.Node != "":
		r.Err = codes.New("agent_elsewhere").Remedyf("send the request to the agent of %s", v.Node).
			Errorf("%s is the elected primary", v.Node)
	case s.tenure == nil:
		r.Err = codes.New("agent_elsewhere").Remedy(remedy).Errorf("there is no primary: %s", why)
	case r.To == s.node:
		r.Err = codes.New("no_primary").Remedy(remedy).Errorf("%s", why)
	default:
		return s.switchOver(r)
	}
	return true
}

func (s *step) switchOver(r *request) (final bool) {
	to := s.successor(r.To)
	switch {
	case to == "" && s.Now.Before(r.arrived.Add(s.Policy.Lease/2)): // the node may have become writable only just now
		s.reached(s.Now.Add(retrySoonest))
		return false
	case to == "" && r.To != "":
		r.Err = codes.New("not_writable").Remedy("GET /writable on that node's agent shows the reason").
			Errorf("%s is not writable, or its agent is not taking part in the election", r.To)
	case to == "":
		r.Err = codes.New("not_writable").Remedy("see `healer status`").Errorf("no other node is writable")
	case r.DryRun:
		r.To = to
	default:
		r.To, r.accepted, r.handing = to, true, true
		s.handover = &handover{progress: progress{began: s.Now}, to: to, request: r}
	}
	return !r.accepted
}

// whyNotForced refuses a node that is outside the mesh, or whose commits would wait. Neither matters where only the marks of
// earlier terms are the cause.
func (s *step) whyNotForced() error {
	if s.stranded() && s.own.Reachable && !s.maintained() {
		return nil
	}
	why := cmp.Or(s.Probes.Unwell, primary.Outside(s.World, s.node), unless(!s.maintained(), "it is under maintenance"), s.refusal(), s.writable.unswitched)
	if why != "" {
		return codes.New("not_writable").Remedy("name another node, or see `healer status`").
			Errorf("%s cannot be the primary: %s", s.node, why)
	}
	if why := s.writable.noQuorum; why != "" {
		return codes.New("no_quorum").Remedy("bring back a node, or see docs/start/quorum.md#go-on-without-a-quorum").
			Errorf("%s cannot be the primary: %s", s.node, why)
	}
	return nil
}

func (s *step) force() {
	s.forcedUntil = s.Now.Add(forcedFor)
	s.reached(s.Now.Add(time.Millisecond))
}

// mayLose says which transactions of earlier primaries this node would lack if it served now; empty if none is known to be missing.
func (s *step) mayLose() string {
	origins := without([]string{s.View.Served.Node}, "", s.node)
	if s.tenure != nil && s.tenure.known {
		origins = s.tenure.predecessors
	}
	if s.stranded() {
		return "everything committed since " + s.node + " was replaced as primary or fell behind, except what it has received since"
	}
	return cmp.Or(s.unreadConfirmers(s.lostAmong(origins)), primary.Lacks(s.World, s.node, origins).Why)
}
