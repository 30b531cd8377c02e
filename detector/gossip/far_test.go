package gossip_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"healer/detector"
	"healer/detector/gossip/sim"
	"healer/internal/lab/localpg/pgtest"
)

// apart puts each node in a region of its own, with 30 ms of jitter each way and that share of packets lost.
func apart(roundTrip time.Duration, loss float64) func(*cluster) {
	return func(c *cluster) {
		d := sim.NewDistance(1, roundTrip, 30*time.Millisecond, loss)
		c.net.Distance, c.world.Distance = d, d
	}
}

// alarms counts how often any agent says that a node is suspected, failed or unwatched, until the
// function that it returns is called.
func (c *cluster) alarms() func() map[string]int {
	ctx, cancel := context.WithCancel(c.t.Context())
	var mu sync.Mutex
	var watching sync.WaitGroup
	count := map[string]int{}
	for _, d := range c.agents {
		verdicts := d.Watch(ctx)
		watching.Go(func() {
			for v := range verdicts {
				mu.Lock()
				if v.Life == detector.LifeSuspected || v.Life == detector.LifeFailed {
					count[string(v.Life)]++
				}
				if v.Unwatched {
					count["unwatched"]++
				}
				mu.Unlock()
			}
		})
	}
	return func() map[string]int {
		cancel()
		watching.Wait()
		return count
	}
}

// Between regions nothing raises an alarm, from the start on, and the agents never lose each other.
func TestFarClusterIsQuiet(t *testing.T) {
	pgtest.Exhaustive(t)
	for roundTrip, length := range map[time.Duration]time.Duration{300 * time.Millisecond: 5 * time.Minute, 600 * time.Millisecond: 2 * time.Minute} {
		t.Run(fmt.Sprint(roundTrip), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, 0, apart(roundTrip, 0.01))
				alarms := c.alarms()
				<-time.After(10 * time.Second)
				for end := time.Now().Add(length); time.Now().Before(end) && !t.Failed(); <-time.After(time.Second) {
					for name, d := range c.agents {
						if got := d.Agents(); len(got) != 3 {
							t.Errorf("%s has only the agents %v", name, got)
						}
					}
				}
				if got := alarms(); len(got) > 0 {
					t.Errorf("alarms: %v", got)
				}
				paths := c.agents["n1"].Paths()
				for _, p := range paths {
					if far := p.Observer != p.Subject; far != ((p.RoundTrip.Time-roundTrip).Abs() < 60*time.Millisecond) || far == (p.SilentAfter == time.Second) {
						t.Errorf("%+v", p)
					}
				}
				if len(paths) != 9 {
					t.Errorf("%d paths: want one from each agent to each server", len(paths))
				}
			})
		})
	}
}

// The agent beside a server refutes every wrong accusation. Without it the far ones decide alone, also
// while they open new sessions: the limits of a local network are then too short.
func TestFarServerWithoutItsAgent(t *testing.T) {
	pgtest.Exhaustive(t)
	for name, fixed := range map[string]bool{"fitted": false, "fixed": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, 0, apart(300*time.Millisecond, 0.01), func(c *cluster) {
					c.rules.Fixed = detector.Fixed{ProbeTimeout: fixed, SilentAfter: fixed, EvidenceTTL: fixed}
				})
				<-time.After(10 * time.Second)
				c.crash("n3")
				alarms := c.alarms()
				for minute := 0; minute < 30 && (!fixed || minute < 2); minute++ {
					c.world.EndSessions("n3")
					<-time.After(time.Minute)
				}
				if got := alarms(); (got["failed"] > 0) != fixed {
					t.Errorf("alarms: %v", got)
				}
			})
		})
	}
}

// A loss is still noticed between regions: a killed server after a few round trips, silence after
// what fits them.
func TestFarLossIsNoticed(t *testing.T) {
	for name, loss := range map[string]struct {
		make   func(*cluster)
		within time.Duration
	}{
		"killed": {func(c *cluster) { c.world.Kill("n3"); c.crash("n3") }, 1500 * time.Millisecond},
		"hung":   {func(c *cluster) { c.world.Hang("n3") }, 6 * time.Second},
		"vanished": {func(c *cluster) {
			c.world.Sever("n1", "n3", true)
			c.world.Sever("n2", "n3", true)
			c.crash("n3")
		}, 6 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, 0, apart(300*time.Millisecond, 0))
				<-time.After(20 * time.Second)
				began := time.Now()
				loss.make(c)
				<-time.After(time.Until(began.Add(loss.within)))
				for _, name := range []string{"n1", "n2"} {
					v := c.agents[name].Verdicts()[2]
					if v.Life != detector.LifeFailed {
						t.Errorf("%s says %s: %s", name, v.Life, v.Reason)
					}
					t.Log(name, v.At.Sub(began))
				}
			})
		})
	}
}
