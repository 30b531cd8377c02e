package recovery_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/build"
	"healer/internal/command/cli"
	"healer/internal/command/recovery"
	"healer/internal/command/repairs"
	"healer/internal/command/verify"
	"healer/internal/lab/localcluster/agenttest"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/setup/engines"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// lab is a mesh with recovery slots, and its cluster file.
type lab struct {
	pgtest.Lab

	file string
	// hear is told what a command writes, while it runs; it may be nil.
	hear func(string)
}

func newLab(t *testing.T) *lab {
	t.Helper()
	return newLabWith(t, localpg.Options{Schema: []string{
		"CREATE TABLE kv (k bigint PRIMARY KEY, v text)", "CREATE TABLE log (v text)",
	}})
}

func newLabWith(t *testing.T, opts localpg.Options) *lab {
	t.Helper()
	l := &lab{Lab: pgtest.NewLab(t, opts)}
	l.file = agenttest.Unattended(t, l.Mesh).Path()
	l.withEngine(func(e *engine.Engine, node string) {
		for _, peer := range l.Mesh.Names() {
			if node != peer {
				l.Must(e.CreateSeed(t.Context(), node, peer))
				l.Must(e.Promote(t.Context(), node, peer))
			}
		}
	})
	return l
}

// withEngine does for each node what its agent would.
func (l *lab) withEngine(do func(e *engine.Engine, node string)) {
	l.Helper()
	servers := map[string]*postgres.Server{}
	for _, s := range l.Mesh.Nodes() {
		server, err := postgres.Open(s.Name(), s.DSN())
		l.Must(err)
		defer server.Close()
		servers[s.Name()] = server
	}
	e := engines.New(config.EngineAuto, engine.Options{Cluster: "app", Servers: servers, Log: slog.New(slog.DiscardHandler)})
	defer e.Close()
	e.ObserveAll(l.Context()) // the engine learns the providers
	for _, node := range l.Mesh.Names() {
		do(e, node)
	}
}

// healer runs a command, and checks its exit code and that its output has these words.
func (l *lab) healer(code int, args string, want ...string) string {
	l.Helper()
	got, out := l.run("no\n", args)
	if got != code {
		l.Errorf("healer %s: exit code %d, want %d:\n%s", args, got, code, out)
	}
	for _, w := range want {
		if !strings.Contains(out, w) {
			l.Errorf("healer %s: no %q in\n%s", args, w, out)
		}
	}
	return out
}

// listener keeps what is written, and passes it on.
type listener struct {
	said bytes.Buffer
	hear func(string)
}

func (w *listener) Write(p []byte) (int, error) {
	if w.hear != nil {
		w.hear(string(p))
	}
	return w.said.Write(p)
}

// run runs a command with this input.
func (l *lab) run(typed, args string) (code int, said string) {
	return l.runUntil(l.Context(), typed, args)
}

// runUntil is run for a command that may be interrupted.
func (l *lab) runUntil(ctx context.Context, typed, args string) (code int, said string) {
	check := func(dsn string) (string, error) {
		e, err := postgres.ParseEndpoint(dsn)
		return e.String(), err
	}
	out := listener{hear: l.hear}
	app := cli.App{
		Stdin: strings.NewReader(typed), Stdout: &out, Stderr: &out, Environ: []string{"NO_COLOR=1"},
		Build: build.Read("v1"), CheckDSN: check,
		Commands: []*cobra.Command{recovery.SlotsCommand(check), recovery.LinkCommand(check), verify.Command(check)}, RecoveryCommands: recovery.Commands(check),
		RepairCommands: repairs.Commands(check),
	}
	code = app.Run(ctx, append(strings.Fields(args), "--config", l.file))
	return code, out.said.String()
}

func TestByHand(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	ctx := t.Context()
	l.Exec("n1", "INSERT INTO kv VALUES (1, 'both')")
	l.Must(l.Mesh.WaitCaughtUp(ctx))

	// All nodes are equal.
	l.healer(0, "recovery plan --failed n1", "n1 is up", "survivors: n2, n3", "1. fence n2")
	l.healer(2, "recovery plan --failed n1 --detailed-exitcode")
	l.healer(0, "recovery watermark --failed n1", "may still grow", "n2    ", "n3    ")

	// n3 falls behind: now the loss of n1 would need a recovery.
	busy, err := l.Mesh.Node("n3").Connect(ctx)
	l.Must(err)
	defer func() { _ = busy.Close(context.WithoutCancel(ctx)) }()
	_, err = busy.Exec(ctx, "BEGIN; INSERT INTO kv VALUES (2, 'in the way')") // holds up only the link from n1
	l.Must(err)
	l.Exec("n1", "INSERT INTO kv VALUES (2, 'n2 only')")
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n1", "n2"))
	l.healer(0, "recovery plan --failed n1", "source: n2", "gap: n3 gets", "subscribe n2 -> n3")
	var plan struct {
		Source string
		Lanes  []struct{ Target, Slot, Clone string }
		Lost   []string
	}
	l.Must(json.Unmarshal([]byte(l.healer(0, "recovery plan --failed n1 -o json")), &plan))
	if plan.Source != "n2" || len(plan.Lanes) != 1 || plan.Lanes[0].Target != "n3" || fmt.Sprint(plan.Lost) != "[n1]" {
		t.Errorf("plan %+v", plan)
	}
	var marks struct {
		Min, Max topology.LSN
		Nodes    []struct {
			Node      string
			Source    bool
			Committed time.Time
		}
	}
	l.Must(json.Unmarshal([]byte(l.healer(0, "recovery watermark --failed n1 -o json")), &marks))
	if marks.Min >= marks.Max || len(marks.Nodes) != 2 || marks.Nodes[0].Node != "n2" || !marks.Nodes[0].Source || marks.Nodes[1].Source {
		t.Errorf("watermarks %+v", marks)
	}
	// Spock also counts the later transactions that have no rows for it.
	last := "xmin::text::bigint"
	if l.Mesh.Engine() == localpg.Spock {
		last = "pg_snapshot_xmax(pg_current_snapshot())::text::bigint - 1"
	}
	want := l.Text("n1", `SELECT string_agg((extract(epoch FROM pg_xact_commit_timestamp(x::text::xid)) * 1000000)::bigint::text, ' ')
		FROM kv, generate_series(xmin::text::bigint, `+last+`) x WHERE k = 2`)
	if !slices.Contains(strings.Fields(want), fmt.Sprint(marks.Nodes[0].Committed.UnixMicro())) {
		t.Errorf("watermarks %+v: want the commit time %s", marks, want)
	}

	// Impossible requests are refused with the reason.
	slot := plan.Lanes[0].Slot
	l.healer(1, "slots drop --node n2 --slot "+slot, "retains WAL that n3 may need", "--yes "+slot)
	l.healer(0, "slots drop --node n2 --dry-run --slot "+slot+" --yes "+slot, "would have", "dropped")

	// A recovery's clone, made by hand.
	clone := plan.Lanes[0].Clone
	l.healer(0, "slots clone --node n2 --for n3 --failed n1 --dry-run", "would have", clone)
	l.healer(0, "slots clone --node n2 --for n3 --failed n1", clone)
	l.healer(0, "slots list", clone, slot, "recovery", "clone", "mesh")
	l.Exec("n2", "INSERT INTO kv VALUES (3, 'n2 itself')")
	at := l.Text("n2", "SELECT to_char(pg_xact_commit_timestamp(xmin) AT TIME ZONE 'UTC', 'YYYY-MM-DD\"T\"HH24:MI:SS.US\"Z\"') FROM kv WHERE k = 3")
	advance := "slots advance --node n2 --slot " + clone
	said := l.healer(0, advance+" --dry-run --to-time "+at, "the first transaction of")
	if again := l.healer(0, advance+" --to-time "+at, "moved from"); strings.TrimPrefix(said, "would have: ") != again {
		t.Errorf("dry run and run differ:\n%s%s", said, again)
	}
	// It still has the transaction, but not the one before. (Spock's plugin has other options.)
	if l.Mesh.Engine() != localpg.Native {
		t.Log("what is behind the clone is not read")
	} else if got := l.Text("n2", `SELECT string_agg(convert_from(substring(data FROM position('n2 ' in data)), 'UTF8'), ',')
		FROM pg_logical_slot_peek_binary_changes('`+clone+`', NULL, NULL, 'proto_version', '1', 'publication_names', 'mesh', 'origin', 'any')
		WHERE get_byte(data, 0) = ascii('I')`); got != "n2 itself" {
		t.Errorf("behind the clone is %q", got)
	}
	l.healer(1, advance+" --to-time "+time.Now().Add(time.Hour).UTC().Format(time.RFC3339), "has no transaction with a commit timestamp", "name an earlier time")
	l.healer(0, advance+" --to-lsn "+l.Text("n2", "SELECT pg_current_wal_flush_lsn()::text"), "moved from")
	l.healer(0, "slots drop --node n2 --slot "+clone, "dropped")
	l.healer(1, "slots drop --node n2 --slot "+clone, "there is no logical slot")

	// A slot that is not Healer's, and a missing one.
	theirs := l.Mesh.Slot("n2", "n1")
	l.healer(1, "slots advance --node n2 --to-lsn 0/1 --slot "+theirs+" --yes "+theirs, "was not created by Healer")
	l.healer(1, "slots drop --node n2 --slot "+theirs, "was not created by Healer", "--yes "+theirs)
	l.healer(64, "slots drop --node n9 --slot x", "--node n9: no such node; the configured nodes are n1, n2, n3")
	l.healer(64, "slots advance --node n2 --slot x", "give either --to-lsn or --to-time")
	l.healer(64, "recovery plan", "--failed is missing: name one of n1, n2, n3")

	// Without a slot to decode from the plan says so, and a run is refused once the survivors are
	// fenced off.
	l.healer(0, "slots drop --node n2 --slot "+slot+" --yes "+slot, "dropped")
	l.healer(0, "recovery plan --failed n1", "as things stand, the missing transactions cannot be replayed", "slot_missing")
}
