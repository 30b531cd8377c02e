package upkeep

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"healer/internal/agent/memory"
	"healer/internal/agent/observe"
	"healer/topology"
)

// A subscription to a provider outside the cluster does not prevent recovery slots. One that may
// read from a node does, until its provider is known.
func TestUnknownProviders(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		providers []string // of subscriptions a, b and c
		want      []string
	}{
		"all known":                         {[]string{"n2", "n3"}, nil},
		"one may be n3":                     {[]string{"n2", ""}, []string{"b"}},
		"none known yet":                    {[]string{"", ""}, []string{"a", "b"}},
		"one more than nodes, from outside": {[]string{"n2", "", "n3"}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var n topology.NodeState
			for i, p := range c.providers {
				n.Subscriptions = append(n.Subscriptions, topology.Subscription{Name: string(rune('a' + i)), Provider: p})
			}
			if got := (&KeeperStore{Peers: []string{"n2", "n3"}}).unknown(n); !slices.Equal(got, c.want) {
				t.Errorf("unknown are %v, want %v", got, c.want)
			}
		})
	}
}

// The keeper takes the reconcile loop's reading only if that is new, and began an interval after its last sample: a commit
// reaches the log before the progress reaches memory. A store without an engine would panic at a reading of its own.
func TestSampleFromTheLoop(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		// began is when the reading began after the last sample, age how long ago it ended.
		began, age time.Duration
		unread     bool
		serves     bool
	}{
		"new":                    {began: samplesApart, age: observe.ActivePause, serves: true},
		"the last sample itself": {began: -time.Millisecond},
		"too soon after it":      {began: samplesApart - time.Millisecond},
		"old":                    {began: samplesApart, age: observe.ActivePause + time.Millisecond},
		"failed":                 {began: samplesApart, unread: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			ended := time.Now().Add(-c.age)
			n := topology.NodeState{
				Name: "n1", Reachable: !c.unread, Identity: topology.Identity{SystemID: 1}, Flushed: 100, Clock: topology.ClockReading{Sent: ended},
				Subscriptions: []topology.Subscription{{Provider: "n2", Progress: 7}},
			}
			k := &KeeperStore{Node: "n1", View: observe.NewView(), Ends: memory.NewWALEnds(nil), last: nodeReading{at: ended.Add(-c.began)}}
			k.View.Store(topology.Observation{Nodes: []topology.NodeState{n}}, ended)
			if _, _, serves := k.observed(); serves != c.serves {
				t.Fatalf("%s: the reading serves: %t", name, serves)
			}
			if !c.serves {
				return
			}
			if s, err := k.Sample(t.Context()); err != nil || s.Flushed != 100 || s.Progress["n2"] != 7 {
				t.Errorf("%s: the sample is %+v, %v", name, s, err)
			}
			if _, _, serves := k.observed(); serves {
				t.Errorf("%s: the reading serves twice", name)
			}
		})
	}
}
