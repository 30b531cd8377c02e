package replay

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/carry/apply"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/wal"
	"healer/internal/data/unique/unblock"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// lab is a mesh of three real servers in which n1 is lost, n2 is the source and
// n3 the laggard.
type lab struct {
	pgtest.Lab

	tables []topology.TableName
	// floor is n3's progress before the gap, until is n2's flushed LSN at the fence.
	floor, until topology.LSN
	clones       int
	// again counts how often a gap was read again.
	again int
	// clashWait is Gap.ClashWait.
	clashWait time.Duration
	// conflicts is the policy of replays and comparisons.
	conflicts conflict.Resolution
	books     *pgconn.PgConn
	// removing are the rows that were to be removed to unblock workers, each once.
	removing []string
	// format makes the streams' Format; nil is pgoutput.
	format func() wal.Format
	// since is when the history slots were made; zero if the nodes' logs are not to be read.
	since time.Time
	gate  memoryGate
}

const recoverySlot = "spock_app_recovery_n2_n3"

// newLab starts the mesh, runs seed on n1, waits until every node has it, creates the
// recovery slot on n2 and interrupts the stream from n1 to n3.
func newLab(t *testing.T, schema []string, seed ...string) *lab {
	t.Helper()
	return newLabOf(t, 3, schema, seed...)
}

// newLabOf is newLab with that many servers: all from n3 on are laggards.
func newLabOf(t *testing.T, nodes int, schema []string, seed ...string) *lab {
	t.Helper()
	return newLabWith(t, localpg.Options{Nodes: nodes, Links: true, Schema: schema}, nil, seed...)
}

// newLabWith is newLab with these options for the mesh; prepare may change it before
// anything is written.
func newLabWith(t *testing.T, opts localpg.Options, prepare func(*lab), seed ...string) *lab {
	t.Helper()
	l := &lab{Lab: pgtest.NewLab(t, opts)}
	if prepare != nil {
		prepare(l)
	}
	for _, sql := range seed {
		l.Exec("n1", sql)
	}
	l.CaughtUp()
	l.Exec("n2", `select pg_create_logical_replication_slot('`+recoverySlot+`', 'pgoutput')`)
	for _, n := range l.survivors() {
		l.Exec(n, `select pg_create_logical_replication_slot('history', 'pgoutput')`)
	}
	l.since = time.Now()
	for _, n := range l.survivors()[1:] {
		l.Mesh.Link("n1", n).Cut()
	}
	l.listTables()
	l.floor = l.progress("n3")
	return l
}

// listTables adds the tables that n3 has now.
func (l *lab) listTables() {
	l.Helper()
	rows, err := localpg.Rows(l.Context(), l.Mesh.Node("n3"), func(r pgxRow) (topology.TableName, error) {
		var n topology.TableName
		err := r.Scan(&n.Schema, &n.Name)
		return n, err
	}, `select schemaname::text, tablename::text from pg_publication_tables where pubname = $1`, localpg.Publication)
	l.Must(err)
	l.tables = append(l.tables, rows...)
}

// survivors are all nodes but n1.
func (l *lab) survivors() []string { return l.Mesh.Names()[1:] }

func (l *lab) lsn(node, sql string) topology.LSN {
	l.Helper()
	v, err := topology.ParseLSN(l.Text(node, sql))
	l.Must(err)
	return v
}

// progress is what the node has applied of n1.
func (l *lab) progress(node string) topology.LSN {
	l.Helper()
	return l.lsn(node, `select coalesce(pg_replication_origin_progress('`+l.origin(node, "n1")+`', false), '0/0')::text`)
}

// origin names the node's replication origin for a provider.
func (l *lab) origin(node, provider string) string {
	l.Helper()
	return l.Text(node, `select 'pg_' || oid from pg_subscription where subname = '`+
		localpg.SubscriptionName(node, provider)+`'`)
}

// authors maps a node's origins to the nodes of the mesh.
func (l *lab) authors(node string) map[string]string {
	l.Helper()
	out := map[string]string{}
	for _, p := range l.Mesh.Names() {
		if p != node {
			out[l.origin(node, p)] = p
		}
	}
	return out
}

// lose waits until n2 has received everything from n1, kills n1 and fences n2 and n3 off
// from it.
func (l *lab) lose() {
	l.Helper()
	l.CaughtUp("n1", "n2")
	l.Must(l.Mesh.Kill(l.Context(), "n1"))
	for _, n := range l.survivors() {
		l.Exec(n, `alter subscription `+localpg.SubscriptionName(n, "n1")+` disable`)
		l.eventually("the apply worker of "+n+" ends", func() bool {
			// A worker that has timed out on a held link hangs in its next connection attempt, where it ignores DISABLE.
			return l.Text(n, `select count(pg_terminate_backend(pid))::text from pg_stat_subscription where pid is not null and subname = '`+
				localpg.SubscriptionName(n, "n1")+`'`) == "0"
		})
	}
	l.until = l.flushed("n2")
}

// flushed makes all commits of the node durable and returns the flushed LSN.
func (l *lab) flushed(node string) topology.LSN {
	l.Helper()
	l.Exec(node, `set synchronous_commit = on; select pg_logical_emit_message(true, 'rescue', 'flush')`)
	return l.lsn(node, `select pg_current_wal_flush_lsn()::text`)
}

func (l *lab) eventually(what string, cond func() bool) {
	l.Helper()
	limit := time.After(time.Minute)
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for !cond() {
		select {
		case <-tick.C:
		case <-limit:
			l.Fatalf("timed out waiting until %s", what)
		}
	}
}

func (l *lab) connect(node, extra string) *pgconn.PgConn {
	l.Helper()
	conn, err := pgconn.Connect(l.Context(), l.Mesh.Node(node).DSN()+" "+extra)
	l.Must(err)
	l.Cleanup(func() { _ = conn.Close(context.WithoutCancel(l.Context())) })
	return conn
}

// clone copies the recovery slot.
func (l *lab) clone() string {
	l.Helper()
	l.clones++
	name := fmt.Sprintf("clone_%d_c", l.clones)
	l.Exec("n2", `select pg_copy_logical_replication_slot('`+recoverySlot+`', '`+name+`', false, 'pgoutput')`)
	return name
}

func (l *lab) gap() Gap {
	l.Helper()
	return Gap{
		Origin: "n1", Source: "n2", SourceOrigin: l.origin("n2", "n1"),
		Floor: l.floor, Watermark: l.progress("n2"), Tables: l.tables, Authors: l.authors("n2"),
		Books: &Books{Conn: l.booksConn(), Received: l.tables, Publications: []string{localpg.Publication}, Far: far()},
		Settle: func(ctx context.Context) (topology.LSN, error) {
			if err := l.Mesh.WaitCaughtUp(ctx, l.survivors()...); err != nil {
				return 0, err
			}
			return l.flushed("n2"), nil
		},
	}
}

// booksConn is the connection for n2's commit timestamps.
func (l *lab) booksConn() *pgconn.PgConn {
	l.Helper()
	if l.books == nil || l.books.IsClosed() {
		l.books = l.connect("n2", "")
	}
	return l.books
}

func (l *lab) target() apply.Target { return l.targetOf("n3") }

func (l *lab) targetOf(node string) apply.Target {
	l.Helper()
	return apply.Target{
		Far:  far(),
		Node: node, Origin: "n1", OriginName: l.origin(node, "n1"), Authors: l.authors(node), Conflicts: l.conflicts,
		Gate: &l.gate, History: l.history(node),
	}
}

func (l *lab) stream(slot string) *wal.Stream {
	l.Helper()
	opts := wal.StreamOptions{Node: "n2", Slot: slot, Publications: []string{localpg.Publication}, Until: l.until}
	if l.format != nil {
		opts.Format = l.format()
	}
	s, err := wal.OpenStream(l.Context(), l.connect("n2", "replication=database"), opts)
	l.Must(err)
	return s
}

// replay replays the gap on n3.
func (l *lab) replay() (apply.Report, *keyset.Touched, error) { return l.replayTo("n3") }

func (l *lab) replayTo(node string) (apply.Report, *keyset.Touched, error) {
	l.Helper()
	return l.replayGap(node, l.gap())
}

func (l *lab) replayGap(node string, gap Gap) (apply.Report, *keyset.Touched, error) {
	l.Helper()
	s, err := apply.NewSession(l.Context(), l.connect(node, ""), l.targetOf(node))
	l.Must(err)
	defer func() { l.Must(s.Close(l.Context())) }()
	slot := l.clone()
	stream := l.stream(slot)
	defer l.drop(slot)
	defer func() { l.Must(stream.Close(l.Context())) }()
	gap.ClashWait = l.clashWait
	gap.Again = func(ctx context.Context) (*wal.Stream, error) {
		l.Must(stream.Close(ctx))
		l.eventually("the slot is free", func() bool {
			return l.Text("n2", `select active::text from pg_replication_slots where slot_name = '`+slot+`'`) == "false"
		})
		l.again++
		l.until = l.flushed("n2")
		stream = l.stream(slot)
		return stream, nil
	}
	gap.Concede = func(ctx context.Context, c unblock.Concession) (bool, error) {
		return unblock.Concede(ctx, l.peers(), node, c)
	}
	return Replay(l.Context(), s, stream, gap)
}

// drop drops a slot of n2 as soon as its walsender has ended.
func (l *lab) drop(slot string) {
	l.Helper()
	l.eventually("slot "+slot+" is dropped", func() bool {
		_, err := l.Mesh.Node("n2").Exec(l.Context(), `select pg_drop_replication_slot('`+slot+`')`)
		return err == nil
	})
}

// dump returns a table's rows, each with its commit timestamp. Columns may follow the
// table's name, as in "t (a, b)".
func (l *lab) dump(node, table string) string {
	l.Helper()
	row := "t"
	if at := strings.LastIndex(table, " ("); at > 0 {
		table, row = table[:at], "row"+table[at+1:]
	}
	return l.Text(node, `select coalesce(string_agg(`+row+`::text || ' ' || pg_xact_commit_timestamp(t.xmin)::text, e'\n' order by `+row+`::text), '')
		from `+table+` t`)
}

// same fails the test unless the tables are equal on n2 and n3, down to the
// commit timestamps.
func (l *lab) same(tables ...string) {
	l.Helper()
	for _, t := range tables {
		if a, b := l.dump("n2", t), l.dump("n3", t); a != b {
			l.Errorf("table %s differs:\nn2:\n%s\nn3:\n%s", t, head(a), head(b))
		}
	}
}

func head(s string) string {
	lines := strings.SplitAfter(s, "\n")
	return strings.Join(lines[:min(len(lines), 20)], "")
}

// verify compares and repairs the survivors.
func (l *lab) verify(touched ...*keyset.Touched) (bykey.VerifyReport, error) {
	l.Helper()
	return bykey.Verify(l.Context(), l.peers(), touched, func(ctx context.Context) error {
		return l.Mesh.WaitCaughtUp(ctx, l.survivors()...)
	}, bykey.Policy{Conflicts: l.conflicts})
}

// peers are connections to the survivors.
func (l *lab) peers() []bykey.Peer {
	l.Helper()
	var peers []bykey.Peer
	for _, n := range slices.Backward(l.survivors()) {
		peers = append(peers, bykey.Peer{Node: n, Conn: l.connect(n, ""), Authors: l.authors(n), Removing: l.announced, Gate: &l.gate, History: l.history(n), Far: far()})
	}
	return peers
}

// announced is a Peer.Removing.
func (l *lab) announced(_ context.Context, rows bykey.RowSet) error {
	for _, k := range rows.Keys {
		l.removing = append(l.removing, fmt.Sprint(rows.Table.Name, rows.KeyColumns, k))
	}
	slices.Sort(l.removing)
	l.removing = slices.Compact(l.removing)
	return nil
}

// heal replays, verifies and expects both to succeed.
func (l *lab) heal() (apply.Report, bykey.VerifyReport) {
	l.Helper()
	report, touched, err := l.replay()
	l.Must(err)
	verified, err := l.verify(touched)
	l.Must(err)
	return report, verified
}

// watch creates a slot on n3 that records everything n3 commits from now on.
func (l *lab) watch() {
	l.Helper()
	l.Exec("n3", `select pg_create_logical_replication_slot('watch', 'pgoutput')`)
}

// watched decodes n3's commits since watch: of any origin, or with "none" those that the
// mesh forwards.
func (l *lab) watched(origin string) []wal.Message {
	l.Helper()
	l.flushed("n3")
	raw, err := localpg.Column[[]byte](l.Context(), l.Mesh.Node("n3"), `
		select data from pg_logical_slot_peek_binary_changes('watch', null, null,
			'proto_version', '1', 'publication_names', 'mesh', 'origin', '`+origin+`')`)
	l.Must(err)
	var out []wal.Message
	for _, b := range raw {
		m, err := new(wal.Decoder).Decode(b)
		l.Must(err)
		out = append(out, m)
	}
	return out
}

// far has the tests treat all servers as distant ones, which get more at once.
func far() bool { return os.Getenv("HEALER_TEST_FAR") != "" }
