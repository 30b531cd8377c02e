package verify_test

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"healer/internal/build"
	"healer/internal/command/cli"
	"healer/internal/command/verify"
	"healer/internal/lab/localcluster/agenttest"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/mark"
	"healer/postgres/native"
	"healer/topology"
)

// rig is a mesh with a table, and the command for it.
type rig struct {
	pgtest.Lab

	engine *engine.Engine
	file   string
}

// notes is the part of a report that the tests read.
type notes struct {
	Result string
	Notes  []string
}

func newRig(t *testing.T) *rig {
	t.Helper()
	r := &rig{Lab: pgtest.NewLab(t, localpg.Options{Links: true, Schema: []string{
		`CREATE TABLE account (id bigint PRIMARY KEY, owner text, amount bigint)`,
	}})}
	servers := map[string]*postgres.Server{}
	for _, n := range r.Mesh.Nodes() {
		s, err := postgres.Open(n.Name(), n.DSN())
		r.Must(err)
		t.Cleanup(s.Close)
		servers[n.Name()] = s
	}
	r.file = agenttest.Unattended(t, r.Mesh).Path()
	r.engine = native.New(engine.Options{Cluster: "app", Servers: servers, Log: slog.New(slog.DiscardHandler)})
	t.Cleanup(r.engine.Close)
	return r
}

// run runs healer verify.
func (r *rig) run(args ...string) (code int, doc notes, said string) {
	var out, say bytes.Buffer
	code = cli.App{
		Stdout: &out, Stderr: &say, Build: build.Read("v1"), Commands: []*cobra.Command{verify.Command(nil)},
	}.Run(r.Context(), append([]string{"verify", "--config", r.file, "--quiet", "-o", "json"}, args...))
	_ = json.Unmarshal(out.Bytes(), &doc)
	return code, doc, out.String() + say.String()
}

// lose kills n1, and fences the others off from it as they were observed before.
func (r *rig) lose(before topology.Observation) {
	r.Helper()
	n1, _ := before.Node("n1")
	r.Must(r.Mesh.Kill(r.Context(), "n1"))
	for _, n := range []string{"n2", "n3"} {
		state, _ := before.Node(n)
		sub, ok := state.From("n1")
		if !ok {
			r.Fatalf("%s reads from an unknown provider", n)
		}
		_, err := r.engine.Fence(r.Context(), n, sub, n1.Identity)
		r.Must(err)
	}
}

const accounts = `SELECT md5(string_agg(a::text, ',' ORDER BY id)) FROM account a`

// What survivors lack of a lost node is carried as rows if no slot has its transactions, including
// deletions. Then the node is taken back.
func TestRowsOfALostNode(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	r := newRig(t)
	r.Exec("n1", `INSERT INTO account SELECT i, 'n1', 0 FROM generate_series(1, 100) i`)
	r.Must(r.Mesh.WaitCaughtUp(ctx))
	if code, _, said := r.run("--repair", "--origin", "n1"); code != 3 || !strings.Contains(said, "this node's subscription to it is still enabled") {
		t.Fatalf("without a fence: exit code %d\n%s", code, said)
	}
	obs := r.engine.ObserveAll(ctx)
	r.Mesh.Link("n1", "n3").Cut()
	r.Exec("n1", `INSERT INTO account SELECT i, 'n1', 1 FROM generate_series(1001, 1050) i`)
	r.Exec("n1", `UPDATE account SET amount = 1 WHERE id <= 10`)
	r.Exec("n1", `DELETE FROM account WHERE id BETWEEN 11 AND 20`)
	r.Must(r.Mesh.WaitCaughtUp(ctx, "n1", "n2"))
	// A later change of a row that n1 has deleted and n3 has not: it stays.
	r.Exec("n3", `UPDATE account SET amount = 3 WHERE id = 15`)
	r.Exec("n3", `INSERT INTO account VALUES (5000, 'n3', 3)`)

	r.lose(obs)
	if code, doc, said := r.run("--repair", "--dry-run", "--origin", "n1"); code != 1 || r.Text("n2", accounts) == r.Text("n3", accounts) {
		t.Fatalf("dry run: exit code %d, %+v\n%s", code, doc, said)
	}
	code, doc, said := r.run("--repair", "--origin", "n1")
	notes := strings.Join(doc.Notes, "\n")
	if code != 0 || !strings.Contains(notes, "ROWS, NOT TRANSACTIONS: n3 received the current rows of n2") || !strings.Contains(notes, "and 9 were deleted by it") {
		t.Fatalf("exit code %d\n%s\n%s", code, notes, said)
	}
	if r.Text("n2", accounts) != r.Text("n3", accounts) {
		t.Error("the survivors differ")
	}
	if got := r.Text("n3", `SELECT string_agg(id::text, ',' ORDER BY id) FROM account WHERE id BETWEEN 11 AND 20`); got != "15" {
		t.Errorf("of the deleted rows n3 has %s: want 15, which it wrote later", got)
	}
	const left = `SELECT (SELECT count(*) FROM pg_replication_origin WHERE roname LIKE 'healer:gap:%')::text`
	if r.Text("n3", left) != "0" {
		t.Error("a gap mark is left")
	}
	// n1 gets neither the row that it has deleted, nor what is repaired while it is away.
	owed := func(id string) {
		t.Helper()
		for _, n := range []string{"n2", "n3"} {
			if !slices.ContainsFunc(r.engine.Observe(ctx, n).OwedTo("n1"), func(o topology.Owed) bool {
				rows, known := mark.RowsOf(o)
				return known && rows.Table.Name == "account" && slices.ContainsFunc(rows.Keys, func(k []string) bool { return k[0] == id })
			}) {
				t.Errorf("%s has no mark that row %s is to be compared with n1", n, id)
			}
		}
	}
	owed("15")
	r.Exec("n3", `DO $$ BEGIN PERFORM pg_replication_origin_create('stranger'); PERFORM pg_replication_origin_session_setup('stranger');
		UPDATE account SET amount = 7 WHERE id = 70; PERFORM pg_replication_origin_session_reset(); END $$`)
	if code, _, said := r.run("--repair", "--between", "n2,n3"); code != 0 {
		t.Errorf("exit code %d\n%s", code, said)
	}
	owed("70")
	if _, doc, _ := r.run("--repair", "--origin", "n1"); !strings.Contains(strings.Join(doc.Notes, " "), "all survivors have received the same transactions from n1") {
		t.Errorf("again: %v", doc.Notes)
	}

	r.Must(r.Mesh.Heal())
	r.Must(r.Mesh.Node("n1").Start(ctx))
	for _, n := range []string{"n2", "n3"} {
		for _, f := range r.engine.Observe(ctx, n).Fences {
			r.Must(r.engine.Unfence(ctx, n, f))
		}
	}
	r.Exec("n1", `INSERT INTO account VALUES (6000, 'n1', 6)`)
	within, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	r.Must(r.Mesh.WaitCaughtUp(within))
	if a, b, c := r.Text("n1", accounts), r.Text("n2", accounts), r.Text("n3", accounts); b != c || r.Text("n3", `SELECT amount::text FROM account WHERE id = 6000`) != "6" {
		t.Errorf("n1 %s, n2 %s, n3 %s", a, b, c)
	}
}

// If the holder kept no commit timestamps when it got the gap, its rows would lose against the
// older ones of the laggard. So nothing is repaired, and these rows are counted.
func TestRowsWithoutTimestampsAreNotRepaired(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx := t.Context()
	r := newRig(t)
	track := func(value string) {
		t.Helper()
		r.Exec("n2", "ALTER SYSTEM SET track_commit_timestamp = "+value)
		r.Must(r.Mesh.Node("n2").Restart(ctx, localpg.Fast))
	}
	r.Exec("n1", `INSERT INTO account SELECT i, 'n1', 0 FROM generate_series(1, 100) i`)
	r.Must(r.Mesh.WaitCaughtUp(ctx))
	obs := r.engine.ObserveAll(ctx)
	r.Mesh.Link("n1", "n3").Cut()
	track("off")
	r.Exec("n1", `UPDATE account SET amount = 1 WHERE id <= 10`)
	r.Must(r.Mesh.WaitCaughtUp(ctx, "n1", "n2"))
	track("on")
	r.lose(obs)
	code, doc, said := r.run("--repair", "--dry-run", "--origin", "n1")
	if got := strings.Join(doc.Notes, "\n"); code != 1 || !strings.Contains(got, "on n2, 10 of the listed rows have no commit timestamp") || !strings.Contains(got, "NOT TO BE REPAIRED") {
		t.Fatalf("dry run: exit code %d, %s\n%s", code, got, said)
	}
	before := r.Text("n2", accounts)
	code, _, said = r.run("--repair", "--origin", "n1")
	if code == 0 || !strings.Contains(said, "no commit timestamps") || !strings.Contains(said, "healer node rebuild n3") {
		t.Fatalf("exit code %d\n%s", code, said)
	}
	if r.Text("n2", accounts) != before {
		t.Error("the holder's rows are lost")
	}
	if got := r.Text("n3", `SELECT count(*)::text FROM pg_replication_origin WHERE roname LIKE 'healer:gap:%'`); got != "0" {
		t.Error("a gap is marked, and nothing was begun")
	}
}
