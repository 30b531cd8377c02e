package mesh_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"healer/internal/mesh"
	"healer/postgres/engine"
	"healer/topology"
)

func name(n string) topology.TableName { return topology.TableName{Schema: "public", Name: n} }

// catalogs is an engine that answers from maps.
type catalogs struct {
	mesh.Engine
	ready   map[engine.Pair][]engine.Replica
	copying map[engine.Pair][]topology.TableName
}

func (c catalogs) Subscribed(_ context.Context, node, provider string) ([]engine.Replica, []topology.TableName, error) {
	link := engine.Pair{From: provider, To: node}
	return c.ready[link], c.copying[link], nil
}

// fullMesh is an observation of nodes that all subscribe to each other.
func fullMesh(names ...string) (seen topology.Observation) {
	for _, to := range names {
		n := topology.NodeState{Name: to, Reachable: true}
		for _, from := range names {
			if from != to {
				n.Subscriptions = append(n.Subscriptions, topology.Subscription{Provider: from, Enabled: true})
			}
		}
		seen.Nodes = append(seen.Nodes, n)
	}
	return seen
}

func TestTablesHaveWhatEveryLinkReplicates(t *testing.T) {
	t.Parallel()
	n12, n13, n21, n23 := engine.Pair{From: "n1", To: "n2"}, engine.Pair{From: "n1", To: "n3"}, engine.Pair{From: "n2", To: "n1"}, engine.Pair{From: "n2", To: "n3"}
	e := catalogs{
		ready: map[engine.Pair][]engine.Replica{
			n12: {{TableName: name("b"), Columns: []string{"a", "b", "c"}, Filter: "x > 1"}},
			n21: {{TableName: name("b"), Columns: []string{"c", "b"}, Filter: "x > 2"}},
			n13: {{TableName: name("b"), Filter: "x > 1"}},
			n23: {{TableName: name("a")}},
		},
		copying: map[engine.Pair][]topology.TableName{n13: {name("a"), name("c")}},
	}
	got, err := mesh.New[mesh.Server](e, nil).Group(fullMesh("n1", "n2", "n3")).Tables(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	const copying = "the initial table copy from n1 to n3 is not finished: see the server log of n3"
	if diff := cmp.Diff([]mesh.Table{
		{Name: name("a"), Nodes: []string{"n2", "n3"}, Links: []engine.Pair{n23}, Copying: copying},
		{Name: name("b"), Nodes: []string{"n1", "n2", "n3"}, Links: []engine.Pair{n12, n13, n21}, Columns: []string{"b", "c"}, Filters: []string{"x > 1", "x > 2"}},
		{Name: name("c"), Copying: copying},
	}, got); diff != "" {
		t.Error(diff)
	}
}

func TestACopyThatBeginsLaterIsNoticed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		e := catalogs{copying: map[engine.Pair][]topology.TableName{}}
		g := mesh.New[mesh.Server](e, nil).Group(fullMesh("n1", "n2"))
		if why, err := g.Copying(t.Context(), name("a")); why != "" || err != nil {
			t.Fatalf("before the copy: %q, %v", why, err)
		}
		e.copying[engine.Pair{From: "n1", To: "n2"}] = []topology.TableName{name("a")}
		<-time.After(time.Minute)
		if why, err := g.Copying(t.Context(), name("a")); why == "" || err != nil {
			t.Errorf("during the copy: %q, %v", why, err)
		}
	})
}

func TestTheWaitForProvidersEndsNoObservation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		slow := func(ctx context.Context) topology.Observation {
			<-time.After(700 * time.Millisecond)
			return topology.Observation{Nodes: []topology.NodeState{{Reachable: ctx.Err() == nil, Subscriptions: []topology.Subscription{{}}}}}
		}
		began := time.Now()
		seen := mesh.AwaitProviders(t.Context(), time.Second, slow, topology.Observation.ProvidersKnown)
		if took := time.Since(began); !seen.Nodes[0].Reachable || took < time.Second || took > 2*time.Second {
			t.Errorf("after %s: %+v", took, seen)
		}
	})
}
