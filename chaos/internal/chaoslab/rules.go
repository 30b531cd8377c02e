package chaoslab

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"healer/chaos/fault"
	"healer/internal/lab/localnet"
)

// rules are the faults between the agents' hosts.
type rules struct {
	mu  sync.RWMutex
	set map[*rule]struct{}
}

// rule is one fault of a layer's traffic between two hosts.
type rule struct {
	ways  pair
	layer fault.Layer
	bend  fault.Bend
}

func newRules() *rules { return &rules{set: map[*rule]struct{}{}} }

// fate returns what happens to a packet. Packets between this process and a host do not
// pass here.
func (r *rules) fate(p localnet.Packet) localnet.Fate {
	r.mu.RLock()
	defer r.mu.RUnlock()
	var f localnet.Fate
	for x := range r.set {
		if !x.carries(p) {
			continue
		}
		way := fault.FromPeer
		if p.From == x.ways.from {
			way = fault.ToPeer
		}
		if x.bend.Cut == fault.Both || x.bend.Cut == way {
			f.Lost = 1
		}
		f.Delay += x.bend.Delay
	}
	return f
}

// carries reports whether the packet is of the layer, between the two hosts.
func (x *rule) carries(p localnet.Packet) bool {
	if (p.From != x.ways.from || p.To != x.ways.to) && (p.From != x.ways.to || p.To != x.ways.from) {
		return false
	}
	port := func(n uint16) bool { return p.FromPort == n || p.ToPort == n }
	switch x.layer {
	case fault.Gossip:
		return port(gossipPort)
	case fault.NATS:
		return port(routePort) || port(natsPort)
	default:
		return true
	}
}

// hostLink is a layer's traffic between the hosts of two agents.
type hostLink struct {
	lab   *Lab
	ways  pair
	layer fault.Layer
}

var _ fault.Wire = hostLink{}

// Name implements fault.Wire.
func (a hostLink) Name() string {
	return fmt.Sprintf("%s between the agents of %s and %s", a.layer, a.ways.from, a.ways.to)
}

// Bend implements fault.Wire.
func (a hostLink) Bend(b fault.Bend) (func() error, error) {
	if b.Rate > 0 || b.HalfOpen || b.Refuse {
		return nil, fault.Unable("packets between agents are only lost or delayed", "use link_cut or link_slow, or the link sql or replication")
	}
	x := &rule{ways: a.ways, layer: a.layer, bend: b}
	r := a.lab.rules
	r.mu.Lock()
	defer r.mu.Unlock()
	r.set[x] = struct{}{}
	return func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.set, x)
		return nil
	}, nil
}

// Reset implements fault.Wire.
func (hostLink) Reset() (int, error) {
	return 0, fault.Unable("connections between agents cannot be reset from outside", "use link_cut, or the link sql or replication")
}

// Probe implements fault.Wire: it opens a connection of the layer.
func (a hostLink) Probe(ctx context.Context, within time.Duration) (time.Duration, error) {
	port := gossipPort
	if a.layer == fault.NATS {
		port = routePort
	}
	begin := time.Now()
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	conn, err := a.lab.net.Host(a.ways.from).Dial(ctx, fmt.Sprintf("%s:%d", a.lab.net.Host(a.ways.to).Addr(), port))
	if err == nil {
		err = conn.Close()
	}
	var e net.Error
	if errors.As(err, &e) && e.Timeout() {
		err = deadline(ctx, err)
	}
	return time.Since(begin), err
}
