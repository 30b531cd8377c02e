package natsbus

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"healer/events"
	"healer/events/eventstest"
	"healer/internal/lab/localpg/pgtest"
)

func TestStrangers(t *testing.T) {
	t.Parallel()
	up := func(name string) *server.PeerInfo { return &server.PeerInfo{Name: name, Active: time.Second} }
	down := func(name string, since time.Duration) *server.PeerInfo {
		return &server.PeerInfo{Name: name, Offline: true, Active: since}
	}
	for name, c := range map[string]struct {
		peers []*server.PeerInfo
		want  []string
	}{
		"a dropped node":                      {[]*server.PeerInfo{up("n2"), down("n3", time.Hour), up("n4")}, []string{"n3"}},
		"whose name is forgotten":             {[]*server.PeerInfo{up("n2"), down("unknown", 0), up("n4")}, []string{"unknown"}},
		"which may be a member that is down":  {[]*server.PeerInfo{up("n2"), down("unknown", 0)}, nil},
		"a member that is down":               {[]*server.PeerInfo{up("n2"), down("n4", time.Hour)}, nil},
		"a node that this file does not have": {[]*server.PeerInfo{up("n2"), up("n4"), up("n5")}, nil},
		"and whose agent is being restarted":  {[]*server.PeerInfo{up("n2"), up("n4"), down("n5", time.Second)}, nil},
	} {
		var got []string
		for _, p := range strangers(c.peers, "n1", []string{"n1", "n2", "n4"}) {
			got = append(got, p.Name)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

// After n4 has replaced n3, the loss of n2 leaves a majority.
func TestReplacedServerLosesItsVote(t *testing.T) {
	pgtest.Exhaustive(t)
	m, err := newMesh(t.TempDir(), 4)
	check(t, err)
	t.Cleanup(func() { check(t, m.stopAll()) })
	use := func(servers ...int) {
		for _, i := range servers {
			m.opts[i].Routes, m.opts[i].Members = nil, nil
			for _, j := range servers {
				m.opts[i].Members = append(m.opts[i].Members, m.opts[j].Node)
				if j != i {
					m.opts[i].Routes = append(m.opts[i].Routes, m.opts[j].Route)
				}
			}
			check(t, m.start(i))
		}
	}
	use(0, 1, 2)
	b := ready(t, connect(t, busOptions(t, m, 0, "app")))
	until(t, "three servers have the stream", func() bool { return b.Status().Replicas == 3 })
	closeNow(t, b)
	check(t, m.stopAll())

	use(0, 1, 3)
	b = connect(t, busOptions(t, m, 0, "app"))
	until(t, "n4 has the stream in place of n3", func() bool {
		s, err := b.js.Stream(t.Context(), events.Stream("app"))
		if err != nil {
			return false
		}
		c := s.CachedInfo().Cluster
		return len(c.Replicas) == 2 && c.Replicas[0].Current && c.Replicas[1].Current
	})
	check(t, m.stop(1))
	publish(t, b, eventstest.Make(t, "app", events.NodeFailed, ""))
	drained(t, b)
}

func TestDamagedStoreIsSetAside(t *testing.T) {
	m, err := newMesh(t.TempDir(), 1)
	check(t, err)
	t.Cleanup(func() { check(t, m.stopAll()) })
	dir := m.opts[0].StoreDir
	check(t, os.MkdirAll(dir, 0o750))
	check(t, os.WriteFile(filepath.Join(dir, "jetstream"), []byte("no directory"), 0o600))
	check(t, m.start(0))
	if kept, err := fs.ReadFile(os.DirFS(dir+".damaged"), "jetstream"); err != nil || !strings.HasPrefix(string(kept), "no directory") {
		t.Errorf("the damaged store was not kept: %q, %v", kept, err)
	}
}

func TestSupersededStoreIsSetAside(t *testing.T) {
	pgtest.Exhaustive(t)
	m, err := newMesh(t.TempDir(), 3)
	check(t, err)
	t.Cleanup(func() { check(t, m.stopAll()) })
	check(t, m.startAll())
	cluster := m.opts[0].Cluster
	b := ready(t, connect(t, busOptions(t, m, 0, cluster)))
	until(t, "three servers have the stream", func() bool { return b.Status().Replicas == 3 })
	publish(t, b, eventstest.Make(t, cluster, events.NodeFailed, ""))
	drained(t, b)
	closeNow(t, b)
	check(t, m.stopAll())

	for i := range 2 {
		check(t, os.RemoveAll(m.opts[i].StoreDir))
		check(t, m.start(i))
	}
	ready(t, connect(t, busOptions(t, m, 0, cluster)))
	check(t, m.start(2))
	b = connect(t, busOptions(t, m, 2, cluster))
	until(t, "all servers follow the leader of one stream", func() bool {
		groups := map[string]int{}
		for _, s := range m.servers {
			info, _ := s.now.Load().ns.Jsz(&server.JSzOptions{Accounts: true, Streams: true, RaftGroups: true})
			if stream, has := streamIn(info, events.Stream(cluster)); has && stream.Cluster.Leader != "" {
				groups[stream.RaftGroup]++
			}
		}
		return slices.Equal(slices.Collect(maps.Values(groups)), []int{3})
	})
	publish(t, b, eventstest.Make(t, cluster, events.NodeFailed, "later"))
	drained(t, b)
}
