package verification

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// logOfN1 gives n1's contests the changes of a row, each as kind, author and time: "u2@5" is an UPDATE by n2, "r2@5" its
// repair. A "|" is a round that has passed.
func logOfN1(c *contests, table, key, changes string) {
	read := c.reader(map[string]string{"n2": "n2", "n3": "n3"})
	for _, change := range strings.Fields(changes) {
		if change == "|" {
			c.age()
			continue
		}
		read(logged(table, key, change))
	}
}

func logged(table, key, change string) bykey.Logged {
	at, _ := strconv.ParseInt(change[3:], 10, 64)
	l := bykey.Logged{Table: simTable(table), KeyColumns: []string{"id"}, Key: []byte(keyset.Key{key}.ID()), Tx: wal.Transaction{Time: at}}
	l.Kind = map[byte]wal.MsgKind{'i': wal.MsgInsert, 'u': wal.MsgUpdate, 'r': wal.MsgUpdate, 'd': wal.MsgDelete}[change[0]]
	if change[0] == 'r' {
		l.Tx.Origin = db.RepairPrefix + "n" + change[1:2]
	} else if change[1] != '1' {
		l.Tx.Origin = "n" + change[1:2]
	}
	return l
}

func TestContestsInALog(t *testing.T) {
	t.Parallel()
	for changes, want := range map[string]string{
		"u1@1 u1@2":            "",
		"u2@1 u3@2":            "",
		"u2@2 u2@1":            "",
		"u1@1 | | | u2@2":      "",
		"u2@1 u1@2":            "several",
		"u2@9 u1@2":            "several",
		"u1@1 u2@2":            "several",
		"u3@2 u2@1":            "crossed",
		"u1@2 u2@1":            "crossed, 2 overwritten, 1 conflicts",
		"u1@2 | | u2@1":        "crossed, 2 overwritten, 1 conflicts",
		"u1@3 u2@2 u3@1 r2@2":  "crossed, 3 overwritten, 2 conflicts",
		"u1@3 u3@1 | | | r2@2": "crossed, 3 overwritten, 1 conflicts",
		"u1@3 u3@1 | | | u2@4": "crossed, 1 conflicts",
		"u1@2 u2@1 r1@2":       "crossed, 1 conflicts",
		"u1@2 u2@1 u3@3":       "crossed, 1 conflicts",
		"u1@3 d2@1 i2@2":       "crossed, 2 conflicts",
		"u1@4 d2@1 i2@2 u2@3":  "crossed, 3 conflicts",
		"i1@2 u2@1":            "crossed, 2 overwritten, 1 conflicts",
		"d1@3 i2@1 u2@2":       "crossed, 2 conflicts",
	} {
		c := newContests("n1")
		logOfN1(c, "t", "a", changes)
		var got []string
		for _, rows := range c.take(10, true) {
			got = append(got, map[bool]string{true: "crossed", false: "several"}[rows.Wrote[0].Crossed])
			for _, at := range rows.overwritten {
				got = append(got, fmt.Sprint(at, " overwritten"))
			}
		}
		for _, n := range c.counted() {
			got = append(got, fmt.Sprint(n, " conflicts"))
		}
		if strings.Join(got, ", ") != want || c.waiting() != 0 {
			t.Errorf("%s: %q, want %q; %d rows are left", changes, got, want, c.waiting())
		}
	}
}

func TestContestedRowsAreShared(t *testing.T) {
	t.Parallel()
	c := newContests("n1")
	for i := range 100 {
		logOfN1(c, "hot", strconv.Itoa(i), "u1@2 u2@1")
	}
	logOfN1(c, "calm", "a", "u1@2 u2@1")
	logOfN1(c, "calm", "b", "u2@1 u1@2")
	count := func(taken []contested) string {
		by := map[string]int{}
		for _, rows := range taken {
			by[rows.Table.Name] = len(rows.Keys)
		}
		return fmt.Sprint(by)
	}
	for _, step := range []struct{ what, got, want string }{
		{"a part", count(c.takeForPart(1000)), "map[calm:2 hot:100]"},
		{"the part again", count(c.takeForPart(1000)), "map[]"},
		{"all nodes", count(c.take(10, true)), "map[calm:1 hot:9]"},
		{"the rest", count(c.take(1000, false)), "map[hot:91]"},
	} {
		if step.got != step.want {
			t.Errorf("%s: %s, want %s", step.what, step.got, step.want)
		}
	}
}

func TestPartsOfAMesh(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		lost string
		// stuck has the progress of each link that does not flow.
		stuck map[string]topology.LSN
		want  string
	}{
		"all flows":                  {},
		"one link":                   {stuck: map[string]topology.LSN{"n1>n2": 5}, want: "n1 n3"},
		"both links, at one place":   {stuck: map[string]topology.LSN{"n1>n2": 5, "n1>n3": 5}, want: "n2 n3"},
		"both links, one is further": {stuck: map[string]topology.LSN{"n1>n2": 5, "n1>n3": 6}},
		"two subscribers":            {stuck: map[string]topology.LSN{"n1>n2": 5, "n2>n1": 5}},
		"a lost node":                {lost: "n1", want: "n2 n3"},
		"its gap is open":            {lost: "n1", stuck: map[string]topology.LSN{"n1>n2": 5}},
	} {
		var obs topology.Observation
		for _, to := range []string{"n1", "n2", "n3"} {
			n := topology.NodeState{Name: to, Reachable: true}
			for _, from := range []string{"n1", "n2", "n3"} {
				n.Subscriptions = append(n.Subscriptions, topology.Subscription{Provider: from, Enabled: true, Progress: c.stuck[from+">"+to]})
			}
			obs.Nodes = append(obs.Nodes, n)
		}
		m := Mesh{
			Sound: func(node string) bool { return node != c.lost },
			Flows: func(from, to string) bool { return c.stuck[from+">"+to] == 0 },
		}
		if p, ok := m.partOf(obs); ok != (c.want != "") || ok && strings.Join(p.nodes, " ") != c.want {
			t.Errorf("%s: %v, %v, want %q", name, p.nodes, ok, c.want)
		}
	}
}

// Each comparison takes several rounds here, because the links are slow, and there is always a contested row.
func TestBusyRowsStarveNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSim(t, 1)
		store := s.simStore
		store.lacked = map[simCopy]*simTx{}
		v := New(Options{
			Node: "n1", Slot: simSlot, Interval: time.Second, Save: func(Saved) {}, Log: slog.New(slog.DiscardHandler),
			Mesh:   Mesh{Engine: store, instead: store, Last: store.observe, Fresh: func(context.Context) (topology.Observation, string) { return store.observe() }},
			Ledger: NewLedger(nil, func(Difference) {}, func(Difference) {}), Owe: func(topology.TableName, string) {},
		})
		for _, n := range s.nodes {
			for _, stream := range n.streams {
				stream.lag = time.Second
			}
		}
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { v.Run(ctx) })
		for range 1200 {
			s.mu.Lock()
			s.commit(s.nodes[0], false, simChange{kind: simInsert, simRow: simRow{simTable("account"), "busy"}, value: s.value()})
			s.replicate()
			s.mu.Unlock()
			<-time.After(100 * time.Millisecond)
		}
		if state := v.State(); time.Since(state.Until) > 30*time.Second {
			t.Errorf("after %s rows are compared up to %s: %+v", s.at(), state.Until.Sub(s.began), state)
		}
		stop()
		running.Wait()
	})
}
