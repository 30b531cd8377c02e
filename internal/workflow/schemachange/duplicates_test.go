package schemachange_test

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/step"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// takeOver leaves a link as a killed run does.
func (l *lab) takeOver(from, to string, cause topology.CauseKind) linkheal.Stopped {
	l.Helper()
	n, _ := l.Engine.ObserveAll(l.Context()).Node(to)
	sub, _ := n.From(from)
	_, err := l.Engine.TakeOver(l.Context(), to, sub, cause)
	l.Must(err)
	return linkheal.Stopped{Pair: engine.Pair{From: from, To: to}, Subscription: sub.Name}
}

// resolve heals a link, in less time than that waits for other links.
func (l *lab) resolve(stopped linkheal.Stopped) {
	l.Helper()
	l.Must(l.resolveOn(l.Engine, stopped))
}

func (l *lab) resolveOn(e linkheal.Engine, stopped linkheal.Stopped) error {
	ctx, cancel := context.WithTimeout(l.Context(), 19*time.Second)
	defer cancel()
	nodes := step.NewNodes(l.Engine, step.Options{
		Servers: step.Servers(l.Servers), Lost: func() []string { return nil }, Log: slog.New(slog.DiscardHandler),
		Repair: l.Repairs.Begin(repairs.Purpose{Work: permit.Recovery}),
	}, l.Engine.ObserveAll(ctx))
	_, err := linkheal.NewResolver(e, nodes).Resolve(ctx, []linkheal.Stopped{stopped}, linkheal.Options{Nodes: l.Mesh.Names()})
	return err
}

// overtaking is an engine behind whose list of a subscription's tables something happens.
type overtaking struct {
	*engine.Engine
	then func()
}

func (e overtaking) Replayable(ctx context.Context, node string, sub topology.Subscription) ([]topology.TableName, error) {
	defer e.then()
	return e.Engine.Replayable(ctx, node, sub)
}

// n2 follows a rename while Healer applies its link, which has a row under the new name.
func TestRenameDuringTheHealingOfALink(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Tables: []string{"t"}})
	stopped := l.takeOver("n1", "n2", topology.CauseDuplicateKey)
	l.Exec("n3", `ALTER TABLE t RENAME TO u`)
	l.Exec("n1", `ALTER TABLE t RENAME TO u; INSERT INTO u VALUES (1, 'a')`)
	err := l.resolveOn(overtaking{l.Engine, func() { l.Exec("n2", `ALTER TABLE t RENAME TO u`) }}, stopped)
	if topology.ClassOf(err) != topology.Conflict {
		t.Fatalf("got %v, want an error after which the next attempt goes on", err)
	}
	l.resolve(stopped)
	l.all(`TABLE u`, "(1,a)")
}

// syncBehindTheLock runs the plans, and holds the lock on duplicates until one has queued for it twice.
func (l *lab) syncBehindTheLock() {
	l.Helper()
	conn, err := l.Servers["n1"].Session(l.Context())
	l.Must(err)
	l.Must(conn.Exec(l.Context(), fmt.Sprintf(`SELECT pg_advisory_lock(%d)`, topology.RecoveryLock("duplicate keys"))).Close())
	done := make(chan error, 1)
	go func() {
		defer postgres.Hangup(conn)
		done <- conn.Exec(l.Context(), `SET statement_timeout = '1min'; DO $$ DECLARE first int; BEGIN LOOP
			first := coalesce(first, (SELECT min(pid) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted));
			EXIT WHEN EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND NOT granted AND pid <> first);
			PERFORM pg_sleep(0.1);
		END LOOP; END $$`).Close()
	}()
	l.Must(l.sync())
	l.Must(<-done)
}

// The healing of duplicates and a schema change have one lock, so neither may wait for a link of the other.
func TestDuplicatesDuringADeployment(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TABLE a (id int PRIMARY KEY, name text)`}})

	l.Log("a link that another attempt has left")
	l.takeOver("n1", "n2", topology.CauseDuplicateKey)
	l.Exec("n1", `INSERT INTO a VALUES (1, 'one')`)
	l.resolve(l.takeOver("n2", "n3", topology.CauseDuplicateKey))
	l.all(`TABLE a`, "(1,one)")

	l.Log("links that fail at a new shape")
	l.Exec("n1", `ALTER TABLE a RENAME name TO title; INSERT INTO a VALUES (2, 'two')`)
	l.resolve(l.takeOver("n2", "n3", topology.CauseDuplicateKey))

	l.Log("links that a schema change has taken over")
	l.takeOver("n1", "n2", topology.CauseSchema)
	l.takeOver("n1", "n3", topology.CauseSchema)
	l.resolve(l.takeOver("n2", "n3", topology.CauseDuplicateKey))

	l.Log("a schema change goes on with a link that was taken over for a duplicate")
	l.takeOver("n2", "n1", topology.CauseDuplicateKey)
	l.Exec("n2", `INSERT INTO a VALUES (3, 'three')`)
	l.syncBehindTheLock()
	l.synced()
	l.all(`TABLE a`, "(1,one)(2,two)(3,three)")
}
