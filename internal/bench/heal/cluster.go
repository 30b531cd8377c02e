package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"healer/api"
	"healer/events"
	"healer/events/natsbus"
	"healer/internal/bench/bench"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
	"healer/postgres"
)

const clusterName = "bench"

// schema creates the replicated tables, with rows of ordinary width. Each server inserts them itself.
func (d database) schema() []string {
	return []string{
		`create table item (id bigint primary key, run int not null, n int not null, pad text not null)`,
		fmt.Sprintf(`insert into item select -i, 0, 0, md5(i::text) from generate_series(1, %d) i`, d.rows),
		`vacuum analyze item`,
		bench.MoreTables(d.tables),
	}
}

// cluster is a mesh of servers with an agent process for each.
type cluster struct {
	*localcluster.Cluster

	// transactions is the size of each gap.
	transactions int
	rtt          time.Duration
	far          bench.Regions // empty without a distance
	buses        []*natsbus.Client
	seen         *receivedEvents
}

// newCluster does not start the agents.
func newCluster(ctx context.Context, o options, d database) (_ *cluster, err error) {
	c := &cluster{transactions: o.rows / rowsPerTransaction, rtt: d.rtt, far: bench.Regions{}}
	c.seen = newReceivedEvents()
	agents := bench.Agents(o.program)
	agents.Name, agents.View = clusterName, c.far.View
	c.Cluster, err = localcluster.Start(ctx, localpg.Options{Links: true, Durable: true, Load: d.schema()}, agents)
	if err != nil {
		return nil, err
	}
	if d.rtt > 0 {
		if err := c.far.Spread(c.Mesh, d.rtt); err != nil {
			return nil, errors.Join(err, c.close())
		}
	}
	return c, nil
}

// subscribe listens through every agent's NATS server: when one is killed, events still
// arrive from the others.
func (c *cluster) subscribe(ctx context.Context) error {
	for _, n := range c.Mesh.Names() {
		bus, err := natsbus.Dial(ctx, natsbus.DialOptions{
			Cluster: clusterName, Name: "healer bench", URLs: []string{"nats://" + c.Addr(n).NATS},
		})
		if err != nil {
			return err
		}
		c.buses = append(c.buses, bus)
		if err := localcluster.AwaitWithin(ctx, limit, func(context.Context) error {
			if !bus.Connected() {
				return fmt.Errorf("the NATS server of %s does not answer", n)
			}
			return nil
		}); err != nil {
			return err
		}
		if _, err := bus.Subscribe(context.WithoutCancel(ctx), events.Filter{}, c.seen.add); err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) close() error {
	for _, b := range c.buses {
		b.Close()
	}
	defer c.far.Close()
	return c.Close()
}

// kill simulates the loss of a host: server and agent get SIGKILL. It returns the time of
// the first signal.
func (c *cluster) kill(ctx context.Context, node string) (time.Time, error) {
	at := time.Now()
	var both sync.WaitGroup
	if p := c.far[node]; p != nil {
		// A proxy would accept connections for the dead server, or refuse them without a delay. Between regions the
		// end of a session takes half a round trip to arrive, and the refusal of the next a whole one.
		p.Cut()
		both.Go(func() {
			_ = postgres.Pause(ctx, c.rtt*3/2) // Kill reports the end of ctx
			p.Refuse()
		})
	}
	err := c.KillNode(ctx, node)
	both.Wait()
	return at, err
}

// heal ends the faults of all links, and leaves their distance.
func (c *cluster) heal() error {
	err := c.Mesh.Heal()
	bench.DelayLinks(c.Mesh, c.rtt)
	return err
}

// restore starts the node again and waits until the cluster is healthy.
func (c *cluster) restore(ctx context.Context, node string) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := c.heal(); err != nil {
		return err
	}
	if p := c.far[node]; p != nil {
		if err := p.Heal(); err != nil {
			return err
		}
		p.Delay(c.rtt / 2)
	}
	if err := c.StartNode(ctx, node); err != nil {
		return err
	}
	if err := c.healthy(ctx); err != nil {
		return err
	}
	return c.Mesh.WaitCaughtUp(ctx)
}

// healthy waits until every agent reports a healthy cluster, with a recovery slot on each
// node for each other, and every listener is connected.
func (c *cluster) healthy(ctx context.Context) error {
	return localcluster.AwaitWithin(ctx, limit, func(ctx context.Context) error {
		for i, n := range c.Mesh.Names() {
			if !c.buses[i].Connected() {
				return errors.Join(fmt.Errorf("the listener at %s is not connected", n), c.Agent(n).Ended())
			}
		}
		return c.Reports(ctx, localcluster.In(api.Healthy), c.Protected, localcluster.Published)
	})
}

// receivedEvents holds the events that arrived, with the time of their first arrival.
type receivedEvents struct {
	mu   sync.Mutex
	ids  map[string]bool
	all  []receivedEvent
	more chan struct{} // closed and replaced at each arrival
}

type receivedEvent struct {
	event events.Event
	at    time.Time
}

func newReceivedEvents() *receivedEvents {
	return &receivedEvents{ids: map[string]bool{}, more: make(chan struct{})}
}

// add adds an event of one listener; the others get the same one.
func (s *receivedEvents) add(e events.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ids[e.ID] {
		return
	}
	s.ids[e.ID] = true
	s.all = append(s.all, receivedEvent{e, time.Now()})
	close(s.more)
	s.more = make(chan struct{})
}

// await returns the first event of a kind about a node that arrived after since.
func (s *receivedEvents) await(ctx context.Context, since time.Time, kind events.Kind, node string) (receivedEvent, error) {
	for from := 0; ; {
		s.mu.Lock()
		all, more := s.all, s.more
		s.mu.Unlock()
		for ; from < len(all); from++ {
			if x := all[from]; x.event.Kind() == kind && x.event.Subject == node && !x.at.Before(since) {
				return x, nil
			}
		}
		select {
		case <-more:
		case <-ctx.Done():
			return receivedEvent{}, fmt.Errorf("no %s of %s%s", kind, node, obstacles(all, since))
		}
	}
}

// obstacles lists events that may explain why it did not arrive.
func obstacles(all []receivedEvent, since time.Time) string {
	var b strings.Builder
	for _, s := range all {
		switch s.event.Kind() {
		case events.RecoveryRefused, events.RecoveryFailed, events.RecoveryCancelled:
			if !s.at.Before(since) {
				fmt.Fprintf(&b, "; %s %s", s.event.Kind(), s.event.Data)
			}
		}
	}
	return b.String()
}
