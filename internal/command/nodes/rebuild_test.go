package nodes_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"healer/events"
	"healer/internal/build"
	"healer/internal/command/cli"
	"healer/internal/command/nodes"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/topology"
)

// childEnv makes this test binary act as the command, to be killed.
const childEnv = "HEALER_NODES_CHILD"

func TestMain(m *testing.M) {
	if os.Getenv(childEnv) == "" {
		m.Run()
		return
	}
	check := func(dsn string) (string, error) {
		e, err := postgres.ParseEndpoint(dsn)
		return e.String(), err
	}
	os.Exit(cli.App{
		Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Build: build.Read("v1"), CheckDSN: check,
		NodeCommands: nodes.Commands(check),
	}.Run(context.Background(), os.Args[1:]))
}

// rebuiltDoc is the part of rebuild's JSON that these tests read.
type rebuiltDoc struct {
	Source       string
	Verified     bool
	Resumed      bool
	Steps        []string
	RowsCopied   int64 `json:"rows_copied"`
	RowsCompared int64 `json:"rows_compared"`
	PauseMS      int64 `json:"pause_ms"`
	Event        string
	Notes        []string
	Sequences    []struct {
		Sequence string
		Next     int64
	}
}

// filtered is the SQL with which a node sends only some of the tickets.
func filtered(rows string) string {
	return `DROP PUBLICATION mesh; CREATE PUBLICATION mesh FOR TABLE account, entry, loose, "Odd"."Name", ticket WHERE (` + rows + `)`
}

// filter makes all nodes send only some of the tickets, and gives n2 and n3 tickets of their own.
func (l *lab) filter() {
	l.Helper()
	for _, n := range l.Mesh.Names() {
		l.Exec(n, filtered("id < 1000"))
	}
	l.Exec("n2", `INSERT INTO ticket VALUES (5000, 'n2 alone')`)
	l.Exec("n3", `INSERT INTO ticket VALUES (5000, 'n3 alone'), (6000, 'n3 alone')`)
	l.CaughtUp()
}

// tickets checks that n1 has the tickets that are sent. It gives new ones numbers of its own
// series, which its new schema does not show. A sequence without a table is reported.
func (l *lab) tickets(d rebuiltDoc) {
	l.Helper()
	if got := l.Text("n1", `SELECT count(*) || ' ' || max(id) FROM ticket`); got != "150 150" {
		l.Errorf("n1 has other tickets than are sent: %s", got)
	}
	if len(d.Sequences) != 1 || d.Sequences[0].Sequence != "public.ticket_id_seq" || d.Sequences[0].Next != 3149 {
		l.Errorf("sequences set: %+v", d.Sequences)
	}
	if len(d.Notes) == 0 || !strings.Contains(strings.Join(d.Notes, "\n"), "sequence public.apart belongs to no column") {
		l.Errorf("notes: %q", d.Notes)
	}
	l.Exec("n1", `INSERT INTO ticket (what) VALUES ('new')`)
	if got := pgtest.Value[int64](l.Lab, "n1", `SELECT id FROM ticket WHERE what = 'new'`); got != 3149 {
		l.Errorf("n1 gives ticket %d", got)
	}
}

// replace starts an empty server with another identity in n1's place.
func (l *lab) replace(major int, prepare bool) {
	l.Helper()
	ctx := l.Context()
	other := pgtest.Server(l.T, localpg.ServerOptions{Name: "other", Major: major})
	dir := filepath.Join(l.TempDir(), "other")
	l.Must(other.Stop(ctx, localpg.Fast), other.SaveData(dir))
	l.Must(l.Mesh.Node("n1").LoadData(dir), l.Mesh.Node("n1").Start(ctx))
	if prepare {
		l.Exec("n1", schema)
		l.Exec("n1", "CREATE PUBLICATION mesh FOR ALL TABLES")
	}
}

// writes commits transactions over several tables on a node, until the returned function is called,
// which returns their number.
func (l *lab) writes(node string) (stop func() int64) {
	l.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	conn, err := l.Mesh.Node(node).Connect(ctx)
	l.Must(err)
	var n int64
	var wg sync.WaitGroup
	wg.Go(func() {
		defer conn.Close(context.Background())
		for ctx.Err() == nil {
			_, err := conn.Exec(context.Background(), fmt.Sprintf(`BEGIN;
				INSERT INTO entry VALUES ('%[1]s', %[2]d, 'live'); INSERT INTO loose VALUES ('%[1]s', %[2]d);
				UPDATE account SET amount = amount + 1 WHERE owner = '%[1]s' AND id %% 500 = %[2]d %% 500;
				DELETE FROM entry WHERE region = '%[1]s' AND no = %[2]d - 40 AND no %% 3 = 0; COMMIT`, node, 10_000+n))
			if err != nil {
				l.Errorf("write on %s: %v", node, err)
				return
			}
			n++
			select {
			case <-ctx.Done():
			case <-time.After(time.Duration(10+n/50) * time.Millisecond): // ever slower, so that a crowded machine catches up
			}
		}
	})
	return func() int64 {
		cancel()
		wg.Wait()
		return n
	}
}

// whole waits until all nodes have the same rows, with every write once, and each node's writes
// reach all others.
func (l *lab) whole(written map[string]int64) {
	l.Helper()
	for _, n := range l.Mesh.Names() {
		l.Exec(n, `INSERT INTO "Odd"."Name" VALUES ('after on `+n+`', '{}')`)
	}
	l.Eventually("all nodes hold the same", func() error {
		first := l.rows("n1")
		for _, n := range l.Mesh.Names() {
			if got := pgtest.Value[int64](l.Lab, n, `SELECT count(*) FROM "Odd"."Name" WHERE "The Key" LIKE 'after on %'`); got != 3 {
				return fmt.Errorf("%s has %d of the 3 last rows", n, got)
			}
			if l.rows(n) != first {
				return fmt.Errorf("%s and n1 differ", n)
			}
		}
		return nil
	})
	for writer, want := range written {
		if got := pgtest.Value[int64](l.Lab, "n1", `SELECT count(*) FROM loose WHERE writer = $1`, writer); got != want {
			l.Errorf("n1 has %d rows of %s in a table without a key, of %d written", got, writer, want)
		}
	}
	for _, n := range l.Mesh.Names() {
		if got := pgtest.Value[int64](l.Lab, n, `SELECT (SELECT count(*) FROM pg_replication_origin WHERE roname LIKE 'healer:%' AND roname !~ '^healer:(equal|proven):')
			+ (SELECT count(*) FROM pg_subscription WHERE NOT subenabled)
			+ (SELECT count(*) FROM pg_replication_slots WHERE NOT active AND slot_name NOT LIKE 'sub_n1_from%')`); got != 0 {
			l.Errorf("%d marks, disabled subscriptions or idle slots are left on %s", got, n)
		}
	}
}

func TestRebuild(t *testing.T) {
	t.Parallel()
	for major, from := range map[int]string{18: "n2", 17: "n3", 16: "n2"} {
		t.Run(fmt.Sprint(major), func(t *testing.T) {
			if major != 18 {
				pgtest.Exhaustive(t)
			}
			t.Parallel()
			l := newLab(t, major)
			l.fill()
			if major == 17 {
				l.filter()
			}
			l.lose()
			l.fails("failed to connect", "rebuild", "n1", "--yes")
			l.replace(major, true)
			if major == 17 {
				l.Exec("n1", filtered("id < 1000"))
				l.Exec("n3", filtered("id < 2000"))
				l.fails("public.ticket: n3 sends rows WHERE (id < 2000), n2 sends rows WHERE (id < 1000)", "rebuild", "n1", "--schema-prepared", "--yes", "--from", from)
				l.Exec("n3", filtered("id < 1000"))
			}
			written := map[string]func() int64{"n2": l.writes("n2"), "n3": l.writes("n3")}

			var d rebuiltDoc
			l.ok(&d, "rebuild", "n1", "--schema-prepared", "--dry-run", "--from", from)
			if d.Verified || len(d.Steps) != 7 || pgtest.Value[int64](l.Lab, "n1", `SELECT count(*) FROM account`) != 0 {
				t.Errorf("dry run: %+v", d)
			}
			l.ok(&d, "rebuild", "n1", "--schema-prepared", "--yes", "--from", from)
			if !d.Verified || d.Source != from || d.RowsCopied < 2100 || d.RowsCompared < d.RowsCopied || d.Event != "published" {
				t.Errorf("rebuilt: %+v", d)
			}
			l.tickets(d)
			t.Logf("PostgreSQL %d: the source applied nothing for %d ms", major, d.PauseMS)
			l.event(events.NodeRejoined)
			l.whole(map[string]int64{"n2": written["n2"](), "n3": written["n3"]()})
		})
	}
}

// A refused rebuild names the remedy, and changes nothing.
func TestRebuildRefused(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, 18)
	l.fill()
	l.fails("has not been completed and verified", "rebuild", "n1", "--yes")
	l.fails("table Odd.Name is not empty", "rebuild", "n1", "--yes", "--force")
	for _, typo := range []string{"--from n9", "--from n1", "--slot n9/x", "--slot n2"} {
		l.fails(typo, append([]string{"rebuild", "n1", "--yes"}, strings.Fields(typo)...)...)
	}
	l.lose()
	l.replace(18, false)
	// Marks that nothing else removes.
	e := l.engine()
	for _, n := range []string{"n2", "n3"} {
		l.Must(e.Bar(t.Context(), n, "n1", "behind_watermark", topology.Identity{SystemID: 1}), e.Owe(t.Context(), n, "n1", "n2"))
	}
	none := t.TempDir()
	l.fails("pg_dump is needed to copy the schema", "rebuild", "n1", "--yes", "--pg-bin", none)
	l.Must(os.WriteFile(filepath.Join(none, "pg_dump"), []byte("#!/bin/sh\necho 'pg_dump (PostgreSQL) 15.9'\n"), 0o755))
	l.fails("is version 15 and cannot dump PostgreSQL 18", "rebuild", "n1", "--yes", "--pg-bin", none)
	l.fails("these tables do not exist: Odd.Name, public.account", "rebuild", "n1", "--yes", "--schema-prepared")

	programs, err := localpg.Find(18)
	l.Must(err)
	var d rebuiltDoc
	l.ok(&d, "rebuild", "n1", "--yes", "--pg-bin", programs.BinDir)
	l.whole(nil)
}

// Killed in every stage and run again, a rebuild ends as if it had not been killed.
func TestRebuildKilled(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, 18)
	l.fill()
	l.lose()
	l.replace(18, true)
	l.Exec("n2", `INSERT INTO account SELECT i, 'n2', i FROM generate_series(100000, 160000) i`)
	stop := l.writes("n3")
	for _, at := range []string{"fence", "clear", "slots", "copy", "public.loose", "catch_up", "back", "verify"} {
		l.killAt(at, "rebuild", "n1", "--schema-prepared", "--yes")
	}
	var d rebuiltDoc
	l.ok(&d, "rebuild", "n1", "--schema-prepared", "--yes")
	if !d.Verified || !d.Resumed {
		t.Errorf("rebuilt: %+v", d)
	}
	l.whole(map[string]int64{"n3": stop()})
}

// killAt runs `healer node ARGS` as a separate process, and kills it once it prints the word.
func (l *lab) killAt(word string, args ...string) {
	l.Helper()
	cmd := exec.CommandContext(l.Context(), os.Args[0], append([]string{"node", "--config", l.file}, args...)...)
	cmd.Env = append(os.Environ(), childEnv+"=1")
	said, err := cmd.StderrPipe()
	l.Must(err, cmd.Start())
	var all strings.Builder
	killed := false
	for lines := bufio.NewScanner(said); lines.Scan(); {
		all.WriteString(lines.Text() + "\n")
		if strings.Contains(lines.Text(), word) {
			l.Must(cmd.Process.Kill())
			killed = true
			break
		}
	}
	var exit *exec.ExitError
	if err := cmd.Wait(); !killed || !errors.As(err, &exit) {
		l.Fatalf("to be killed at %q, it ended with %v:\n%s", word, err, &all)
	}
}
