package gossip

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"

	"healer/control"
	"healer/detector"
	"healer/internal/codes"
	"healer/internal/concurrent/beat"
)

// Gossip implements detector.Gossip. It is safe for concurrent use.
type Gossip struct {
	cfg  Config
	log  *slog.Logger
	in   detector.Inbox
	list *memberlist.Memberlist
	// queue spreads urgent evidence through memberlist's own gossip.
	queue     memberlist.TransmitLimitedQueue
	keys      *keyring // nil: nothing is encrypted
	refused   *refusals
	roster    *roster
	conflicts *conflicts
	pauses    *pauses
	absence   *absence
	streams   *streams

	// beat makes check run when the evidence is repeated.
	beat   chan struct{}
	cancel context.CancelFunc
	ended  chan struct{} // closed when Stop begins
	done   sync.WaitGroup
	stop   sync.Once
}

var _ detector.Gossip = (*Gossip)(nil)

// New makes a Gossip that does nothing until Start.
func New(cfg Config) (*Gossip, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	self := Instance{ID: rand.Text(), Since: time.Now().Round(0), Build: cfg.Build[:min(len(cfg.Build), MaxBuild)]}
	g := &Gossip{
		cfg: cfg, log: cfg.Log, refused: newRefusals(cfg.Log),
		roster: newRoster(cfg.Self, self), conflicts: newConflicts(cfg.Self, self, 5*cfg.JoinInterval),
		pauses: &pauses{grace: heardFor}, absence: newAbsence(cfg.Log), streams: newStreams(time.Now()),
		beat: make(chan struct{}, 1), ended: make(chan struct{}),
	}
	g.queue = memberlist.TransmitLimitedQueue{
		NumNodes: func() int { return len(cfg.Members) }, RetransmitMult: 2,
	}
	return g, nil
}

// Start implements detector.Gossip. Its error is a *topology.Fault with the
// address and the remedy.
func (g *Gossip) Start(ctx context.Context, in detector.Inbox) error {
	cfg, err := g.cfg.withAddress(ctx)
	if err != nil {
		return err
	}
	g.cfg = cfg
	if g.cfg.KeyFile != "" {
		g.keys, err = openKeyring(g.cfg.KeyFile)
		if err != nil {
			return err
		}
	}
	transport, err := g.cfg.listen()
	if err != nil {
		return err
	}
	g.in = in
	g.roster.self.Addr = g.cfg.Reached.String()
	mc := g.cfg.memberlist(g.keys)
	measured := newDistances(transport, g.cfg.ProbeTimeout)
	mc.DisableTcpPingsForNode = measured.far
	guarded := newGuard(measured, mc.Label, g.keys, g.cfg.StreamTimeout, g.refused)
	mc.Transport, mc.Delegate, mc.Events, mc.Alive = guarded, delegate{g}, delegate{g}, delegate{g}
	g.list, err = memberlist.Create(mc)
	if err != nil {
		return errors.Join(codes.New("gossip_start").On(g.cfg.Self).Wrap(err), guarded.Shutdown())
	}
	run, cancel := context.WithCancel(context.WithoutCancel(ctx))
	g.cancel = cancel
	g.done.Go(func() { g.join(run) })
	g.done.Go(func() { g.notifyConflicts(run) })
	g.done.Go(func() { g.check(run) })
	if g.keys != nil {
		g.done.Go(func() { g.watchKeys(run, g.keys) })
	}
	return nil
}

// Stop implements detector.Gossip.
func (g *Gossip) Stop(ctx context.Context, last []detector.Evidence) error {
	if g.list == nil {
		return nil
	}
	var err error
	g.stop.Do(func() { err = g.shutdown(ctx, last) })
	return err
}

func (g *Gossip) shutdown(ctx context.Context, last []detector.Evidence) error {
	g.cancel()
	close(g.ended)
	g.done.Wait()
	timeout := leaveTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = max(min(timeout, time.Until(deadline)), time.Millisecond)
	}
	if g.conflicts.refused() != nil {
		// The name is another's: this agent may send nothing under it.
		return g.list.Shutdown()
	}
	if len(last) > 0 {
		g.sendLast(last)
	}
	// With this the others know at once that the agent stops. memberlist's leave
	// means nothing more: that the node leaves as planned is in the last evidence.
	if err := g.list.Leave(timeout); err != nil {
		g.log.Debug("the planned stop may not have reached every agent", "error", err)
	}
	return g.list.Shutdown()
}

// sendLast sends this agent's last evidence to every living member over TCP, to all at
// the same time, and waits until they have it; StreamTimeout bounds each.
func (g *Gossip) sendLast(evidence []detector.Evidence) {
	g.Send(evidence, true)
	b, err := encode(message{From: g.cfg.Self, ID: g.roster.self.ID, Evidence: evidence, Logs: g.cfg.ownLog(time.Now()), Bye: true})
	if err != nil {
		g.log.Warn("the node's planned stop was not announced", "error", err)
		return
	}
	var sent sync.WaitGroup
	alive := g.Agents()
	for _, a := range g.roster.others() {
		if !slices.Contains(alive, a.Name) {
			continue
		}
		sent.Go(func() {
			if err := g.sendReliable(a, b); err != nil {
				g.log.Warn("the node's planned stop was not announced to a member", "member", a.Name, "error", err)
			}
		})
	}
	sent.Wait()
}

// Tell implements detector.Gossip. StreamTimeout bounds it as well as ctx.
func (g *Gossip) Tell(ctx context.Context, member string, evidence []detector.Evidence) error {
	if g.conflicts.refused() != nil {
		return nil // the name is another's
	}
	b, err := encode(message{From: g.cfg.Self, ID: g.roster.self.ID, Evidence: evidence, Stream: true})
	if err != nil {
		return err
	}
	targets := g.roster.others()
	i := slices.IndexFunc(targets, func(a memberlist.Address) bool { return a.Name == member })
	if i < 0 {
		return fmt.Errorf("cannot contact the agent of %s: it has not joined the other agents; "+
			"check that the agent of %[1]s is running, and that its `gossip` address can be reached from this host", member)
	}
	sent := make(chan error, 1)
	go func() { sent <- g.sendReliable(targets[i], b) }()
	select {
	case err = <-sent:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if errors.Is(err, syscall.ECONNREFUSED) {
		return detector.ErrAgentGone
	}
	return err
}

// sendReliable sends over TCP. memberlist wants a Node, of which it uses the
// name and the address.
func (g *Gossip) sendReliable(to memberlist.Address, b []byte) error {
	at, err := netip.ParseAddrPort(to.Addr)
	if err != nil {
		return err
	}
	return g.list.SendReliable(&memberlist.Node{Name: to.Name, Addr: at.Addr().AsSlice(), Port: at.Port()}, b)
}

// Send implements detector.Gossip.
func (g *Gossip) Send(evidence []detector.Evidence, urgent bool) {
	if g.conflicts.refused() != nil {
		return
	}
	m := message{From: g.cfg.Self, ID: g.roster.self.ID, Evidence: evidence, Logs: g.cfg.ownLog(time.Now()), Ballot: g.cfg.ownBallot()}
	msgs, err := datagrams(m)
	if err != nil {
		g.log.Warn("cannot send probe results to the other agents", "error", err)
		return
	}
	g.sendAll(msgs)
	g.stream(m)
	if !urgent {
		beat.Signal(g.beat)
		return
	}
	g.done.Go(func() {
		select {
		case <-time.After(urgentAgain):
			g.sendAll(msgs)
		case <-g.ended:
		}
	})
	for _, e := range evidence {
		b, err := encode(message{From: g.cfg.Self, ID: g.roster.self.ID, Evidence: []detector.Evidence{e}})
		if err == nil {
			g.queue.QueueBroadcast(broadcast{subject: e.Subject, msg: b})
		}
	}
}

// urgentAgain is how soon urgent evidence is sent once more: a packet may have been lost, and the
// next refresh is further away.
const urgentAgain = 50 * time.Millisecond

// sendAll sends messages to every other member, best effort: the next refresh or exchange makes up
// for a loss.
func (g *Gossip) sendAll(msgs [][]byte) {
	targets := g.roster.others()
	for _, b := range msgs {
		for _, a := range targets {
			if err := g.list.SendToAddress(a, b); err != nil {
				g.log.Debug("cannot send probe results to an agent", "member", a.Name, "error", err)
			}
		}
	}
}

// SendControl spreads an operator's orders, best effort: exchanges of full states
// make up for what is lost.
func (g *Gossip) SendControl(entries []control.Entry) {
	if g.conflicts.refused() != nil {
		return
	}
	for _, e := range entries {
		b, err := encode(message{From: g.cfg.Self, ID: g.roster.self.ID, Control: []control.Entry{e}})
		if err != nil {
			g.log.Warn("cannot send an operator's command to the other agents", "error", err)
			continue
		}
		for _, a := range g.roster.others() {
			if err := g.list.SendToAddress(a, b); err != nil {
				g.log.Debug("cannot send an operator's command to an agent", "member", a.Name, "error", err)
			}
		}
		g.queue.QueueBroadcast(broadcast{subject: "control " + string(e.Kind) + " " + e.Subject, msg: b})
	}
}

// heardFor is how long a member counts as living after its last message to this one,
// whatever memberlist says: a few of the intervals at which agents repeat their evidence.
const heardFor = time.Second

// Agents implements detector.Gossip. It includes the members that have just sent this
// agent a message. Shortly after a pause of this process it includes all that lived
// before, because memberlist takes them for dead that it has not heard meanwhile.
func (g *Gossip) Agents() []string {
	if g.list == nil {
		return nil
	}
	if g.conflicts.refused() != nil {
		return []string{g.cfg.Self}
	}
	names := append(g.present(), g.pauses.livedBefore(time.Now())...)
	slices.Sort(names)
	return slices.Compact(names)
}

// Builds returns the versions of the members that memberlist has as alive, this one's
// included; empty for a member that does not send it.
func (g *Gossip) Builds() map[string]string { return g.roster.builds() }

// present returns the members that memberlist has as alive, or that have sent a message
// lately, without those whose hosts refuse connections.
func (g *Gossip) present() []string {
	lives := map[string]bool{}
	for _, n := range g.list.Members() {
		lives[n.Name] = true
	}
	since := time.Now().Add(-heardFor)
	for _, m := range g.cfg.Members {
		lives[m.Name] = lives[m.Name] || g.roster.heardSince(m.Name, since)
	}
	maps.DeleteFunc(lives, func(name string, yes bool) bool { return !yes || g.roster.absent(name) })
	return slices.Sorted(maps.Keys(lives))
}

// Refused returns how many packets and streams were refused.
func (g *Gossip) Refused() uint64 { return g.refused.total() }
