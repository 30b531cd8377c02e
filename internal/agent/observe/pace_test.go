package observe

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"healer/planner"
	"healer/topology"
)

// restful is a mesh of two nodes at rest, as observed at that time.
func restful(at time.Time) planner.World {
	node := func(name, from string) topology.NodeState {
		return topology.NodeState{
			Name: name, Database: "app", Reachable: true, Flushed: topology.LSN(at.Unix()), //nolint:gosec // grows, as a log does
			Subscriptions: []topology.Subscription{{Name: "from_" + from, Provider: from, Enabled: true, Worker: topology.WorkerIdle}},
			Slots:         []topology.Slot{{Name: "to_" + from, Kind: topology.SlotMesh, To: from, WALStatus: "reserved", Confirmed: topology.LSN(at.Unix())}}, //nolint:gosec // as above
		}
	}
	return planner.World{
		Now: at, Observation: topology.Observation{Nodes: []topology.NodeState{node("n1", "n2"), node("n2", "n1")}},
		Lives: []planner.Life{{Node: "n1", State: planner.StateUp}, {Node: "n2", State: planner.StateUp}},
	}
}

// A mesh at rest is observed seldom. One that changes, or has just changed, is observed every
// second.
func TestPace(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(s *planner.World)
		// once is true if the change shortens the pause only for a while.
		once bool
	}{
		"as it was":              {func(*planner.World) {}, true},
		"a worker ended":         {func(s *planner.World) { s.Observation.Nodes[0].Subscriptions[0].Worker = topology.WorkerNone }, true},
		"a commit was applied":   {func(s *planner.World) { s.Observation.Nodes[0].Subscriptions[0].Progress = 5 }, true},
		"a slot is gone":         {func(s *planner.World) { s.Observation.Nodes[1].Slots = nil }, true},
		"started anew":           {func(s *planner.World) { s.Observation.Nodes[1].Identity.StartedAt = 7 }, true},
		"a node is lost":         {func(s *planner.World) { s.Lives[1].State = planner.StateFailed }, false},
		"a node is not readable": {func(s *planner.World) { s.Observation.Nodes[1].Reachable = false }, false},
		"a gap is open":          {func(s *planner.World) { s.Observation.Nodes[0].Gaps = []topology.GapMark{{Origin: "n2"}} }, false},
		"a node is fenced off":   {func(s *planner.World) { s.Observation.Nodes[0].Fences = []topology.Fence{{Origin: "n2"}} }, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var p pace
			now := time.Unix(1000, 0)
			look := func(after time.Duration, change func(*planner.World)) time.Duration {
				now = now.Add(after)
				s := restful(now)
				change(&s)
				return p.after(s).pause
			}
			none := func(*planner.World) {}
			if got := look(0, none); got != ActivePause {
				t.Errorf("after the first look the pause is %s, want %s", got, ActivePause)
			}
			if got := look(restAfter, none); got != RestPause {
				t.Fatalf("at rest the pause is %s, want %s", got, RestPause)
			}
			want := ActivePause
			if name == "as it was" {
				want = RestPause
			}
			if got := look(RestPause, c.change); got != want {
				t.Errorf("right after the change the pause is %s, want %s", got, want)
			}
			if c.once {
				want = RestPause
			}
			if got := look(restAfter, c.change); got != want {
				t.Errorf("%s later the pause is %s, want %s", restAfter, got, want)
			}
		})
	}
}

// written is a mesh whose links have delivered all that was written up to that time.
func written(at time.Time) planner.World {
	w := restful(at)
	for _, n := range w.Observation.Nodes {
		n.Subscriptions[0].Progress, n.Slots[0].Active = n.Flushed, true
	}
	return w
}

// A mesh is steady only while it is written and all its links keep up, and not at once after anything else.
func TestSteadyPace(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(w *planner.World){
		"a link stands still": func(w *planner.World) {
			w.Observation.Nodes[0].Subscriptions[0].Progress -= 3
			w.Observation.Nodes[1].Slots[0].Confirmed -= 3
		},
		"nobody reads a slot": func(w *planner.World) { w.Observation.Nodes[0].Slots[0].Active = false },
		"a worker ended":      func(w *planner.World) { w.Observation.Nodes[0].Subscriptions[0].Worker = topology.WorkerNone },
		"a node is lost":      func(w *planner.World) { w.Lives[1].State = planner.StateFailed },
		"nothing was written": func(w *planner.World) { w.Observation = written(w.Now.Add(-comparedPause)).Observation },
	} {
		p, now := pace{steadyPause: comparedPause}, time.Unix(1000, 0)
		for began := now; !p.after(written(now)).steady; now = now.Add(ActivePause) {
			if now.Sub(began) >= steadyAfter {
				t.Fatalf("not steady after %s", now.Sub(began))
			}
		}
		now = now.Add(comparedPause)
		w := written(now)
		change(&w)
		for _, w := range []planner.World{w, written(now.Add(ActivePause))} {
			if got := p.after(w); got != (cadence{pause: ActivePause}) {
				t.Errorf("%s: the gait is %+v", name, got)
			}
		}
	}
}

// A status request or a write has a mesh at rest observed within a second of the last time, but
// never more often than a busy one.
func TestAwait(t *testing.T) {
	t.Parallel()
	rest, work, steady := cadence{pause: RestPause}, cadence{pause: ActivePause}, cadence{pause: comparedPause, steady: true}
	soon, grown, often := (*Passes).Soon, (*Passes).Written, 100*time.Millisecond
	for name, c := range map[string]struct {
		cadence cadence
		call    func(*Passes)
		at      time.Duration // when it is called, repeatedly
		want    time.Duration
		glance  bool
	}{
		"at rest":                    {rest, nil, 0, RestPause, false},
		"at rest, called late":       {rest, soon, 4 * time.Second, 4 * time.Second, false},
		"at rest, called at once":    {rest, soon, often, ActivePause, false},
		"at rest, and written":       {rest, grown, often, ActivePause, false},
		"at work, and called anyway": {work, soon, often, ActivePause, false},
		"steady":                     {steady, grown, often, comparedPause, true},
		"steady, and called":         {steady, soon, often, ActivePause, false},
		"steady until a verdict":     {steady, (*Passes).Now, often, often, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p := NewPasses()
				var stirring sync.WaitGroup
				ctx, cancel := context.WithCancel(t.Context())
				defer func() {
					cancel()
					stirring.Wait()
				}()
				stirring.Go(func() {
					if c.at == 0 {
						return
					}
					tick := time.NewTicker(c.at)
					defer tick.Stop()
					for {
						select {
						case <-tick.C:
							c.call(p)
						case <-ctx.Done():
							return
						}
					}
				})
				began := time.Now()
				if glance := p.await(ctx, began, c.cadence); glance != c.glance || time.Since(began) != c.want {
					t.Errorf("the next pass began after %s, with a glance: %t; want %s, %t", time.Since(began), glance, c.want, c.glance)
				}
			})
		})
	}
}
