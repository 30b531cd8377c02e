package recovery_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"healer/internal/data/server/wal"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

var seeds = flag.Uint64("seeds", 20, "how many histories the tests of a replay against the apply worker make")

func TestReplayLeavesWhatTheWorkerLeaves(t *testing.T) {
	t.Parallel()
	replayBesideWorker(t, localpg.Native)
}

func TestReplayLeavesWhatTheWorkerOfPglogicalLeaves(t *testing.T) {
	t.Parallel()
	replayBesideWorker(t, localpg.Pglogical)
}

func TestSpockReplayLeavesWhatTheWorkerLeaves(t *testing.T) {
	t.Parallel()
	replayBesideWorker(t, localpg.Spock)
}

func TestManualListsTheIntendedDifferences(t *testing.T) {
	t.Parallel()
	manual, err := os.ReadFile("../../../docs/reference/engines.md")
	if err != nil {
		t.Fatal(err)
	}
	table := "| change | finds | engine | the worker | a replay |\n|---|---|---|---|---|\n"
	names := strings.NewReplacer(localpg.Native, "built-in", localpg.Spock, "Spock")
	for _, d := range intended() {
		table += fmt.Sprintf("| `%s` | %s | %s | %s | %s |\n",
			d.change, d.finds, names.Replace(strings.Join(d.engines, ", ")), d.worker, d.replay)
	}
	if !strings.Contains(string(manual), table+"\n") {
		t.Errorf("docs/reference/engines.md lacks this table:\n%s", table)
	}
}

// replayBesideWorker has n3 and n4 miss the same transactions of n1, while n3 writes the same rows and n4 receives that.
// Then n4's worker applies the gap, and a recovery replays it on n3.
func replayBesideWorker(t *testing.T, engine string) {
	t.Helper()
	var histories []*history
	schema := []string{"CREATE TABLE ended (id int PRIMARY KEY)"}
	for seed := range *seeds {
		histories = append(histories, newHistory(engine, seed))
		schema = append(schema, histories[seed].create())
	}
	l := newLabWith(t, localpg.Options{
		Engine: engine, Nodes: 4, Schema: schema, Conf: map[string]string{"pglogical.conflict_resolution": "last_update_wins"},
	})
	if engine == localpg.Pglogical {
		l.publish()
	}
	for _, node := range []string{"n3", "n4"} {
		l.Exec(node, "CREATE PUBLICATION watched FOR TABLES IN SCHEMA public")
		l.Exec(node, "SELECT pg_create_logical_replication_slot('watched', 'pgoutput')")
	}
	for _, h := range histories {
		l.script(h.seed(), "n1")
	}
	l.CaughtUp()
	commits := l.diverge(histories)
	l.Must(l.Mesh.Follow(l.Context(), "n4", "n1", true))
	l.awaitEnd("n2", "n4")
	l.Must(l.Mesh.Kill(l.Context(), "n1"))
	l.Must(l.Mesh.Follow(l.Context(), "n3", "n1", true))
	l.replayOnly()

	worker, replay := l.states("n4", commits), l.states("n3", commits)
	for _, h := range histories {
		for turn, want := range worker[h.table] {
			if got := replay[h.table][turn]; got != want {
				t.Errorf("%s\nafter turn %d the worker has left\n%s\nbut the replay\n%s\nThe origin: %q\nThe laggard: %q",
					h.create(), turn, want, got, h.gap[:turn+1], h.rivals)
				break
			}
		}
	}
	if len(worker) != len(histories) {
		t.Errorf("the worker has written %d of %d tables", len(worker), len(histories))
	}
}

// transaction names one of the gap.
type transaction struct {
	table string
	turn  int
}

// diverge runs the histories, and returns the gap's transactions by their commit timestamps. The source gets none of
// the laggard's writes, at which its worker could stop.
func (l *lab) diverge(histories []*history) map[int64]transaction {
	l.Helper()
	for _, link := range [][2]string{{"n3", "n1"}, {"n4", "n1"}, {"n1", "n3"}, {"n2", "n3"}} {
		l.Must(l.Mesh.Follow(l.Context(), link[0], link[1], false))
	}
	origin, err := l.Mesh.Node("n1").Connect(l.Context())
	l.Must(err)
	defer func() { l.Must(origin.Close(l.Context())) }()
	commits := map[int64]transaction{}
	for turn := range turns {
		var rivals []string
		for _, h := range histories {
			rivals = append(rivals, h.rivals[turn]...)
			sql := strings.Join(append(slices.Clone(h.gap[turn]), "SELECT pg_current_xact_id()::xid"), "; ")
			results, err := origin.PgConn().Exec(l.Context(), sql).ReadAll()
			l.Must(err)
			var at int64
			l.Must(origin.QueryRow(l.Context(),
				"SELECT (extract(epoch FROM pg_xact_commit_timestamp($1::text::xid)) * 1000000 - 946684800000000)::bigint",
				string(results[len(results)-1].Rows[0][0])).Scan(&at))
			commits[at] = transaction{h.table, turn}
		}
		l.script(strings.Join(rivals, "; "), "n3")
	}
	l.Exec("n1", "INSERT INTO ended VALUES (1)")
	l.Exec("n3", "INSERT INTO ended VALUES (3)")
	l.awaitRow("n4", 3)
	return commits
}

func (l *lab) awaitEnd(nodes ...string) {
	l.Helper()
	for _, node := range nodes {
		l.awaitRow(node, 1)
	}
}

func (l *lab) awaitRow(node string, id int) {
	l.Helper()
	l.Eventually(fmt.Sprintf("%s has the last transaction of n%d", node, id), func() error {
		if !pgtest.Value[bool](l.Lab, node, "SELECT EXISTS (SELECT FROM ended WHERE id = $1)", id) {
			return errors.New("it has not")
		}
		return nil
	})
}

// replayOnly runs the recovery until n3 has the gap. What follows would wait for the link from n3 to n2.
func (l *lab) replayOnly() {
	l.Helper()
	ctx, cancel := context.WithCancel(l.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, said := l.runUntil(ctx, "no\n", recoverN1)
		l.Log(said)
	}()
	defer func() { <-ended }()
	defer cancel()
	l.awaitEnd("n3")
}

// states returns the rows that a node had in each table after each turn, according to its WAL.
func (l *lab) states(node string, commits map[int64]transaction) map[string][turns]string {
	l.Helper()
	l.script("SET synchronous_commit = on; SELECT pg_logical_emit_message(true, 'test', 'flush')", node)
	messages, err := localpg.Column[[]byte](l.Context(), l.Mesh.Node(node), `SELECT data FROM
		pg_logical_slot_get_binary_changes('watched', NULL, NULL, 'proto_version', '1', 'publication_names', 'watched')`)
	l.Must(err)
	names, tables := map[uint32]string{}, map[string]contents{}
	states := map[string][turns]string{}
	for _, raw := range messages {
		m, err := new(wal.Decoder).Decode(raw)
		l.Must(err)
		switch m.Kind {
		case wal.MsgRelation:
			names[m.Rel.ID] = m.Rel.Table.Name
			if tables[m.Rel.Table.Name] == nil {
				tables[m.Rel.Table.Name] = contents{}
			}
		case wal.MsgInsert, wal.MsgUpdate, wal.MsgDelete:
			tables[names[m.RelID]].apply(m)
		case wal.MsgCommit:
			if tx, inGap := commits[m.Time]; inGap {
				// It stands for the later turns too, in which nothing may be written.
				after := states[tx.table]
				for turn := tx.turn; turn < turns; turn++ {
					after[turn] = tables[tx.table].String()
				}
				states[tx.table] = after
			}
		}
	}
	return states
}

// contents has the rows of a table by their ids. Long values are abridged.
type contents map[string][]string

func (c contents) apply(m wal.Message) {
	found := m.New
	if m.Old != nil {
		found = m.Old
	}
	old := c[string(found[0].Text)]
	delete(c, string(found[0].Text))
	if m.Kind == wal.MsgDelete {
		return
	}
	row := make([]string, len(m.New))
	for i, d := range m.New {
		switch {
		case d.Kind == wal.DatumUnchanged:
			row[i] = old[i]
		case len(d.Text) > 40:
			row[i] = fmt.Sprintf("%.4x", sha256.Sum256(d.Text))
		default:
			row[i] = string(d.Text)
		}
	}
	c[row[0]] = row
}

func (c contents) String() string {
	var lines []string
	for _, id := range slices.Sorted(maps.Keys(c)) {
		lines = append(lines, strings.Join(c[id], " | "))
	}
	return strings.Join(lines, "\n")
}
