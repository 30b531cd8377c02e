package election

import (
	"slices"
	"time"
)

// promise is this member's commitment to vote for one node and no other.
type promise struct {
	to string
	// stamp identifies the latest claim that the promise answers; it is zero after a restart.
	stamp Stamp
	// until is when the promise expires. floor is when the promises made to earlier processes of the same node expire: its
	// current process cannot release those.
	until, floor time.Time
	lease        time.Duration
}

func (p *promise) binds(now time.Time) bool { return now.Before(p.until) }

// follow renews or releases the promise, according to a ballot from the promised node that arrived at the given time.
func (p *promise) follow(b Ballot, arrived time.Time) {
	switch same := b.Run == p.stamp.Run; {
	case same && b.At <= p.stamp.At:
	case b.Stage != Following:
		if !same {
			p.floor = p.until
		}
		p.stamp, p.lease = b.Stamp, max(p.lease, b.Lease)
		p.until = arrived.Add(p.lease)
		if p.until.Before(p.floor) {
			p.until = p.floor
		}
	case same:
		p.until = p.floor
	}
}

// vote promises this member's vote to a node, unless an earlier promise is still binding.
func (e *Election) vote(now time.Time) {
	self := e.rules.Self
	if e.promise.to == self && e.claim.stage == Following {
		e.promise = promise{}
	}
	if e.promise.to != self && !e.promise.binds(now) {
		e.promise = promise{to: e.favourite(now)}
		if h, ok := e.heard[e.promise.to]; ok {
			e.promise.follow(h.Ballot, h.at)
			e.asked = true
		}
	}
	m := &e.memory
	if to := e.promise.to; to != "" && to != m.For {
		m.Earlier, m.For, m.Lease = others(to, append([]string{m.For}, m.Earlier...)...), to, 0
	}
	m.Lease = max(m.Lease, e.promise.lease)
}

// favourite chooses among the candidates: this node itself, else one that already has a majority, else the first in line.
func (e *Election) favourite(now time.Time) string {
	if e.claim.stage != Following {
		return e.rules.Self
	}
	if name, _ := e.holder(now); name != "" {
		return name
	}
	for _, n := range e.line(now) {
		if h := e.heard[n]; e.fresh(h, now) && h.Stage != Following {
			return n
		}
	}
	return ""
}

// cast returns the vote that the member may send. It is nil until the vote is saved, because it must survive a crash.
func (e *Election) cast() *Vote {
	p := e.promise
	if p.to == "" || p.to != e.saved.For || p.to != e.memory.For || p.lease > e.saved.Lease {
		return nil
	}
	return &Vote{For: p.to, Stamp: p.stamp, Earlier: e.memory.Earlier, Blank: !e.memory.Complete}
}

// line lists the nodes in the order in which they get the role: a named successor, then the last primary, then all nodes by
// preference. A node may be listed twice.
func (e *Election) line(now time.Time) []string {
	var out []string
	if now.Before(e.restUntil) {
		out = append(out, e.successor)
	}
	for _, n := range e.rules.Nodes {
		if h := e.heard[n]; e.fresh(h, now) {
			out = append(out, h.Successor)
		}
	}
	out = append(append(out, e.memory.Term.Node), e.rules.Nodes...)
	return slices.DeleteFunc(out, func(n string) bool { return !slices.Contains(e.rules.Nodes, n) })
}
