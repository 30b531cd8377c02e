package gossip

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	// deafAfter is how long a living member's datagrams may be missing before its messages go over TCP too.
	deafAfter = 2 * time.Second
	// mostStreams bounds the connections to one member that are open at a time.
	mostStreams = 4
)

// streams knows with which members UDP does not work, as when a firewall lets only TCP through. memberlist gets by
// without it, but evidence and ballots would not arrive in time.
type streams struct {
	mu      sync.Mutex
	started time.Time
	members map[string]*stream
}

type stream struct {
	// datagram is when the member's last one arrived, deaf when it last said that it gets none from here.
	datagram, deaf time.Time
	open           int
	warned         bool
}

func newStreams(now time.Time) *streams { return &streams{started: now, members: map[string]*stream{}} }

func (s *streams) of(member string) *stream {
	if s.members[member] == nil {
		s.members[member] = &stream{datagram: s.started}
	}
	return s.members[member]
}

// received notes how a message has arrived. It reports whether that is the first sign that only TCP works.
func (s *streams) received(m message, now time.Time) (first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	from := s.of(m.From)
	switch {
	case !m.Stream:
		from.datagram = now
	case m.Deaf:
		from.deaf = now
		first = !from.warned && now.Sub(from.datagram) > deafAfter
		from.warned = from.warned || first
	}
	return first
}

// wanted reports whether a message has to go over TCP, and whether that is because the member's datagrams are missing.
func (s *streams) wanted(member string, now time.Time) (stream, deaf bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	to := s.of(member)
	deaf = now.Sub(to.datagram) > deafAfter
	return (deaf || now.Sub(to.deaf) < deafAfter) && to.open < mostStreams, deaf
}

func (s *streams) opened(member string, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.of(member).open += n
}

// stream sends a message over TCP to the living members with which UDP does not work, best effort.
func (g *Gossip) stream(m message) {
	for _, a := range g.roster.others() {
		wanted, deaf := g.streams.wanted(a.Name, time.Now())
		if !wanted || !slices.Contains(g.present(), a.Name) {
			continue
		}
		m.Stream, m.Deaf = true, deaf
		if b, err := encode(m); err == nil {
			g.streams.opened(a.Name, 1)
			go g.sendStream(a, b)
		}
	}
}

func (g *Gossip) sendStream(to memberlist.Address, b []byte) {
	defer g.streams.opened(to.Name, -1)
	if err := g.sendReliable(to, b); err != nil {
		g.log.Debug("a message was not sent over TCP", "member", to.Name, "error", err)
	}
}
