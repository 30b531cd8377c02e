package gossip

import (
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/hashicorp/memberlist"
)

// delegate is the side of the Gossip that memberlist calls, partly under its
// own locks: nothing here blocks or calls memberlist back.
type delegate struct{ g *Gossip }

var (
	_ memberlist.Delegate      = delegate{}
	_ memberlist.EventDelegate = delegate{}
	_ memberlist.AliveDelegate = delegate{}
)

// NodeMeta implements memberlist.Delegate: the protocol version of this agent, and
// which instance it is.
func (d delegate) NodeMeta(int) []byte { return d.g.roster.self.meta() }

// NotifyMsg implements memberlist.Delegate.
func (d delegate) NotifyMsg(b []byte) { d.receive(b, 64<<10) }

// receive decodes a message and delivers it if a configured member sent it.
func (d delegate) receive(b []byte, limit int) {
	m, err := decode(b, limit)
	if err != nil {
		d.g.refused.add(Malformed, nil, err.Error())
		return
	}
	if _, ok := d.g.cfg.member(m.From); !ok {
		d.g.refused.add(NotAMember, nil, strconv.Quote(m.From))
		return
	}
	if m.Conflict != nil {
		d.g.handleConflict(*m.Conflict)
	}
	if m.From == d.g.cfg.Self || d.g.conflicts.refused() != nil || !d.g.roster.accepts(m.From, m.ID, time.Now()) {
		return
	}
	if d.g.streams.received(m, time.Now()) {
		d.g.log.Warn("gossip with a member works only over TCP, which costs a connection for each message: allow UDP on its port", "member", m.From)
	}
	d.g.in.Receive(m.From, m.Evidence)
	if d.g.cfg.Control != nil {
		d.g.cfg.Control.Merge(m.Control, time.Now())
	}
	d.g.cfg.receiveLogs(m.Logs, time.Now())
	if d.g.cfg.Ballots != nil && m.Ballot != nil {
		d.g.cfg.Ballots.Hear(m.From, m.Ballot)
	}
	if d.g.cfg.Providers != nil && len(m.Providers) > 0 {
		d.g.cfg.Providers.AdoptProviders(m.Providers)
	}
	if m.Bye {
		d.g.roster.setLeft(m.From)
	}
}

// GetBroadcasts implements memberlist.Delegate.
func (d delegate) GetBroadcasts(overhead, limit int) [][]byte {
	return d.g.queue.GetBroadcasts(overhead, limit)
}

// LocalState implements memberlist.Delegate.
func (d delegate) LocalState(bool) []byte {
	m := message{From: d.g.cfg.Self, ID: d.g.roster.self.ID, Evidence: d.g.in.State(), Logs: d.g.cfg.allLogs(time.Now()), Stream: true}
	if d.g.cfg.Control != nil {
		m.Control = d.g.cfg.Control.Entries()
	}
	if d.g.cfg.Providers != nil {
		m.Providers = d.g.cfg.Providers.Providers()
	}
	b, err := encode(m)
	if err != nil {
		return nil
	}
	return b
}

// MergeRemoteState implements memberlist.Delegate.
func (d delegate) MergeRemoteState(b []byte, _ bool) {
	if len(b) > 0 {
		d.receive(b, maxState)
	}
}

// NotifyAlive implements memberlist.AliveDelegate: it refuses members that are not
// configured, and those that use the name of another that lives.
func (d delegate) NotifyAlive(peer *memberlist.Node) error {
	claimant := instanceOf(peer)
	from := &net.UDPAddr{IP: peer.Addr, Port: int(peer.Port)}
	if _, ok := d.g.cfg.member(peer.Name); !ok {
		d.g.refused.add(NotAMember, from, strconv.Quote(peer.Name))
		return fmt.Errorf("refused an agent that calls itself %q: this agent's configuration file lists no such node or witness in cluster %q",
			peer.Name, d.g.cfg.Cluster)
	}
	holder, err := d.g.roster.claim(peer.Name, claimant)
	if err != nil {
		d.g.refused.add(NameInUse, from, strconv.Quote(peer.Name))
		d.g.conflicts.found(Conflict{Name: peer.Name, Holder: holder, Refused: claimant})
	}
	return err
}

// NotifyJoin implements memberlist.EventDelegate. The member's address is noted
// here, under memberlist's lock: a Node that Members returns may be written while
// it is read.
func (d delegate) NotifyJoin(n *memberlist.Node) {
	d.g.roster.setHolder(n.Name, instanceOf(n))
	if n.Name != d.g.cfg.Self {
		d.g.conflicts.join()
	}
	d.g.in.AgentsChanged()
}

// NotifyLeave implements memberlist.EventDelegate.
func (d delegate) NotifyLeave(n *memberlist.Node) {
	d.g.roster.leave(n.Name)
	d.g.in.AgentsChanged()
}

// NotifyUpdate implements memberlist.EventDelegate: an agent was restarted before
// anybody noticed that it was gone.
func (d delegate) NotifyUpdate(n *memberlist.Node) { d.g.roster.setHolder(n.Name, instanceOf(n)) }

// broadcast is one piece of evidence in the queue; newer evidence about the same node replaces it.
type broadcast struct {
	subject string
	msg     []byte
}

var _ memberlist.NamedBroadcast = broadcast{}

// Name implements memberlist.NamedBroadcast.
func (b broadcast) Name() string { return b.subject }

// Invalidates implements memberlist.Broadcast.
func (b broadcast) Invalidates(other memberlist.Broadcast) bool {
	o, ok := other.(broadcast)
	return ok && o.subject == b.subject
}

// Message implements memberlist.Broadcast.
func (b broadcast) Message() []byte { return b.msg }

// Finished implements memberlist.Broadcast.
func (b broadcast) Finished() {}
