package primary_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"healer/detector"
	"healer/detector/gossip"
	"healer/detector/gossip/sim"
	"healer/internal/primary"
	"healer/internal/primary/election"
)

const lease = 1500 * time.Millisecond

// cluster is three agents with gossip, detector and election, in the detector's simulated network.
type cluster struct {
	t     *testing.T
	net   *sim.Network
	world *sim.World
	names []string
	live  map[string]*agent
	disks sync.Map
	// old are the agents that know of no election.
	old map[string]bool
}

type agent struct {
	port     *sim.Port
	member   *primary.Member
	detector *detector.Detector
	stop     func()
}

func newCluster(t *testing.T, seed uint64, loss float64, old ...string) *cluster {
	t.Helper()
	c := &cluster{t: t, net: sim.NewNetwork(seed, loss), names: sim.Names(3), live: map[string]*agent{}, old: map[string]bool{}}
	c.net.Latency, c.world = time.Millisecond, sim.NewWorld(c.names...)
	for _, name := range old {
		c.old[name] = true
	}
	for _, name := range c.names {
		c.start(name)
	}
	t.Cleanup(func() {
		for name := range c.live {
			c.kill(name)
		}
		<-time.After(15 * time.Second) // memberlist does not wait for its probes
	})
	return c
}

func (c *cluster) start(name string) {
	log := slog.New(slog.DiscardHandler)
	a := &agent{port: c.net.Listen(sim.Address(name))}
	cfg := gossip.Config{Self: name, Cluster: "sim", Transport: a.port, Log: log}
	probers := map[string]detector.Prober{}
	for _, m := range c.names {
		cfg.Members, probers[m] = append(cfg.Members, gossip.Member{Name: m, Addr: sim.Address(m)}), c.world.Prober(name, m)
	}
	var (
		g *gossip.Gossip
		d *detector.Detector
	)
	saved, _ := c.disks.LoadOrStore(name, election.Memory{})
	memory, _ := saved.(election.Memory)
	a.member = primary.NewMember(primary.Options{
		Rules: election.Rules{Self: name, Nodes: c.names, Lease: lease, Grace: 10 * time.Second}, Interval: 300 * time.Millisecond,
		Saved: memory, Save: func(m election.Memory) error { c.disks.Store(name, m); return nil },
		Sense: func() (election.Senses, []string) {
			s := primary.Sight{Self: name, Verdicts: d.Verdicts(), Agents: d.Agents(), Patience: lease}
			d.Admit(name)
			return election.Senses{Fit: s.Unwell() == "", Down: s.Down()}, s.Dead()
		},
		Send: func() { g.SendBallot() },
		Refuses: func(ctx context.Context, node string) bool {
			return errors.Is(g.Tell(ctx, node, nil), detector.ErrAgentGone)
		},
		Log: log,
	})
	if !c.old[name] {
		cfg.Ballots = a.member
	}
	g, err := gossip.New(cfg)
	if err == nil {
		d, err = detector.New(detector.Options{Self: name, Members: c.names, Probers: probers, Gossip: g, Log: log})
	}
	if err == nil {
		err = d.Start(c.t.Context())
	}
	if err != nil {
		c.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { a.member.Run(ctx) })
	running.Go(func() {
		for range d.Watch(ctx) {
			a.member.Wake()
		}
	})
	a.stop = func() {
		cancel()
		running.Wait()
		go func() { _ = d.Stop(context.Background()) }()
	}
	a.detector, c.live[name] = d, a
}

// kill ends the agent without a word; its host then refuses connections.
func (c *cluster) kill(name string) {
	c.net.Vanish(sim.Address(name))
	_ = c.live[name].port.Shutdown()
	c.world.Freeze(name, false)
	c.live[name].stop()
	delete(c.live, name)
}

func (c *cluster) sever(a, b string, cut bool) {
	c.net.Sever(sim.Address(a), sim.Address(b), cut)
	c.world.Sever(a, b, cut)
	c.world.Sever(b, a, cut)
}

func (c *cluster) isolate(name string, cut bool) {
	for _, other := range c.names {
		if other != name {
			c.sever(name, other, cut)
		}
	}
}

// primary asks all agents at one instant, and lets an elected one serve.
func (c *cluster) primary() (name string) {
	c.t.Helper()
	synctest.Wait()
	for self, a := range c.live {
		switch v := a.member.View(); {
		case v.Win == 0:
		case name != "" && v.Stage == election.Serving:
			c.t.Fatalf("both %s and %s are the primary", name, self)
		case v.Stage == election.Serving:
			name = self
		default:
			a.member.Do(func(e *election.Election) { e.Serve(v.Win, 0) })
		}
	}
	return name
}

// watch asks every 10 ms until stop says so, and reports whether it has within the limit.
func (c *cluster) watch(limit time.Duration, stop func(primary string) bool) bool {
	c.t.Helper()
	for end := time.Now().Add(limit); !stop(c.primary()); <-time.After(10 * time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}

func (c *cluster) expect(within time.Duration, want string) {
	c.t.Helper()
	if !c.watch(within, func(p string) bool { return p == want }) {
		c.t.Fatalf("after %s the primary is %q, want %q", within, c.primary(), want)
	}
}

func (c *cluster) stays(d time.Duration, want string) {
	c.t.Helper()
	if c.watch(d, func(p string) bool { return p != want }) {
		c.t.Fatalf("the primary is %q, want %q", c.primary(), want)
	}
}

func settled(t *testing.T, loss float64, old ...string) *cluster {
	t.Helper()
	c := newCluster(t, 1, loss, old...)
	c.expect(5*time.Second, "n1")
	c.stays(3*time.Second, "n1")
	return c
}

func TestOnePrimaryInTheSimulatedNetwork(t *testing.T) {
	for seed := range uint64(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := rand.New(rand.NewPCG(seed, 2))
				c := newCluster(t, seed, 0.04*float64(seed))
				for range 8 {
					if !c.watch(time.Minute, func(p string) bool { return p != "" }) {
						t.Fatal("there is no primary")
					}
					mend := c.harm(c.primary(), r)
					c.watch(time.Duration(r.Int64N(int64(3*lease))), func(string) bool { return false })
					mend()
				}
			})
		})
	}
}

func (c *cluster) harm(victim string, r *rand.Rand) (mend func()) {
	other := c.names[r.IntN(len(c.names))]
	switch r.IntN(6) {
	case 0:
		c.isolate(victim, true)
		return func() { c.isolate(victim, false) }
	case 1:
		c.net.SeverOneWay(sim.Address(other), sim.Address(victim), true)
		return func() { c.net.SeverOneWay(sim.Address(other), sim.Address(victim), false) }
	case 2:
		c.net.Freeze(sim.Address(victim), true)
		c.world.Freeze(victim, true)
		return func() {
			c.net.Freeze(sim.Address(victim), false)
			c.world.Freeze(victim, false)
		}
	case 3:
		c.kill(victim)
		c.world.Kill(victim)
		return func() {
			c.world.Restart(victim)
			c.start(victim)
		}
	case 4: // the only member that still hears the primary forgets its promise
		c.sever(victim, other, victim != other)
		for _, name := range c.names {
			if name != victim && name != other {
				c.kill(name)
				c.disks.Delete(name)
				c.start(name)
			}
		}
		return func() { c.sever(victim, other, false) }
	default:
		c.kill(victim)
		return func() { c.start(victim) }
	}
}

func TestDeadPrimaryIsReplacedAtOnce(t *testing.T) {
	for name, agentToo := range map[string]bool{"server": false, "server and agent": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := settled(t, 0)
				c.world.Kill("n1")
				if agentToo {
					c.kill("n1")
				}
				c.expect(150*time.Millisecond, "n2")
			})
		})
	}
}

func TestCutOffPrimaryWithdrawsFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := settled(t, 0)
		c.isolate("n1", true)
		c.expect(lease*4/5, "")
		c.stays(lease/6, "")
		c.expect(lease, "n2")
		c.isolate("n1", false)
		c.stays(10*time.Second, "n2")
	})
}

func TestLossAndOneCutLinkDoNotMoveTheRole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := settled(t, 0.02)
		c.sever("n1", "n2", true)
		c.stays(30*time.Second, "n1")
	})
}

// TestElectionAtRestSendsNothing: the ballots travel in the messages that agents send anyway.
func TestElectionAtRestSendsNothing(t *testing.T) {
	sent := func(old ...string) (n uint64) {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1, 0, old...)
			total := func() (n uint64) {
				for _, a := range c.live {
					n += a.port.Sent().Messages
				}
				return n
			}
			<-time.After(15 * time.Second)
			before := total()
			<-time.After(30 * time.Second)
			n = total() - before
		})
		return n
	}
	if with, without := sent(), sent("n1", "n2", "n3"); with > without+without/20 {
		t.Errorf("%d messages with the election, %d without", with, without)
	}
}

func TestAgentsWithoutTheElectionDoNotVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { settled(t, 0, "n3") })
	synctest.Test(t, func(t *testing.T) { newCluster(t, 1, 0, "n2", "n3").stays(15*time.Second, "") })
}

// TestPrimaryThatHearsNothingIsJudgedLost: its own agent still reports that its server answers.
func TestPrimaryThatHearsNothingIsJudgedLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := settled(t, 0)
		for _, other := range c.names[1:] {
			c.net.SeverOneWay(sim.Address(other), sim.Address("n1"), true)
			c.world.Sever(other, "n1", true)
			c.world.Sever("n1", other, true)
		}
		c.expect(3*lease, "n2")
		c.stays(2*lease, "n2")
		if v := c.live["n2"].detector.Verdicts()[0]; v.Life != detector.LifeFailed {
			t.Errorf("n1 is %s: %s", v.Life, v.Reason)
		}
	})
}

func TestElectionWithoutUDP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 1)
		c.expect(15*time.Second, "n1")
		c.stays(10*time.Second, "n1")
		c.world.Kill("n1")
		c.expect(time.Second, "n2")
	})
}

// TestNobodyIsLostIfNobodyReachesAnother: there is no majority that could go on without the others.
func TestNobodyIsLostIfNobodyReachesAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := settled(t, 0)
		for _, observer := range c.names {
			for _, node := range c.names {
				c.world.Sever(observer, node, observer != node)
			}
		}
		c.stays(5*lease, "n1")
	})
}
