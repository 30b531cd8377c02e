package clustertest

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/topology"
)

// beside names the standby in n1's dsn, and returns a handle on it.
func (c *cluster) beside(standby *localpg.Server) *postgres.Server {
	c.Helper()
	c.cfg.Nodes[0].DSN = fmt.Sprintf("host=127.0.0.1,127.0.0.1 port=%d,%d user=postgres dbname=app target_session_attrs=read-write",
		c.Mesh.Node("n1").Port(), standby.Port())
	return c.handleOn(standby)
}

func (c *cluster) handleOn(server *localpg.Server) *postgres.Server {
	c.Helper()
	s, err := postgres.Open(server.Name(), server.DSNFor("app"))
	c.Must(err)
	c.Cleanup(s.Close)
	return s
}

// comesTrue waits until the query returns true.
func (c *cluster) comesTrue(s *postgres.Server, sql string, args ...any) {
	c.Helper()
	c.Eventually(sql, func() error {
		var is bool
		if err := s.JSON(c.Context(), &is, "SELECT to_jsonb(("+sql+") IS TRUE)", args...); err != nil || is {
			return err
		}
		return errors.New("not yet")
	})
}

// answers runs a command, and checks its exit code and output.
func (c *cluster) answers(line string, code int, words ...string) {
	c.Helper()
	got, said := c.command(strings.Fields(line)...)
	for _, w := range words {
		if got != code || !strings.Contains(said, w) {
			c.Errorf("healer %s: exit %d, want %d and %q:\n%s", line, got, code, w, said)
		}
	}
}

// PostgreSQL 16 synchronizes no slots. Still the promoted standby has its log from before the promotion, and does
// not give the numbers of the lost rows again.
func TestPromotionKeepsSlotsAndNumbers(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Major: 16, Schema: []string{`CREATE TABLE ticket (id serial PRIMARY KEY)`}}, nil)
	ctx, standby := t.Context(), c.withStandby(false)
	s := c.beside(standby)
	c.startAll()
	c.Eventually("the slot on the standby stands in for all three", func() error {
		if !strings.Contains(c.said("n1"), "/app count=3") {
			return errors.New("not yet")
		}
		return nil
	})
	standby.SetConf("primary_conninfo", "")
	c.Must(standby.Reload())
	c.comesTrue(s, `SELECT count(*) = 0 FROM pg_stat_wal_receiver`)
	c.Exec("n1", `INSERT INTO ticket SELECT FROM generate_series(1, 500)`)
	c.CaughtUp()
	c.Must(c.Mesh.Kill(ctx, "n1"))
	c.answers("node promoted n1 on_role_change replica n1", 0, "")
	c.answers("node promoted n1 --wait 100ms on_role_change master n1", 1, "does not accept writes")

	c.Must(s.Slow(ctx, `SELECT pg_promote()`, nil))
	c.comesTrue(s, `SELECT last_value = 1499 FROM public.ticket_id_seq`)
	c.comesTrue(s, `SELECT count(*) FILTER (WHERE slot_name ~ '_history_' AND confirmed_flush_lsn <= pg_last_wal_replay_lsn()) = 1
		AND count(*) FILTER (WHERE slot_name ~ '_recovery_n1_n.$') = 2 AND count(*) FILTER (WHERE slot_name ~ '_standby_') = 0 FROM pg_replication_slots`)
	c.Must(s.Exec(ctx, `SELECT setval('public.ticket_id_seq', 1)`))
	c.answers("node promoted n1 on_role_change primary n1", 0, "public.ticket_id_seq goes on at 1500")
}

// Slots become failover slots, and nothing waits for a standby that is away. A peer keeps its history for it.
func TestStandbyIsAway(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	ctx, standby := t.Context(), c.withStandby(true)
	s, n1, n2 := c.beside(standby), c.handleOn(c.Mesh.Node("n1")), c.handleOn(c.Mesh.Node("n2"))
	c.cfg.History = config.History{Keep: 500 * time.Millisecond, MaxBytes: 8 << 20}
	c.startAll()
	c.Eventually("the standby has Healer's slots", func() error {
		c.Exec("n1", `SELECT pg_log_standby_snapshot(), pg_logical_emit_message(true, 'test', repeat('x', 65536))`)
		c.Must(standby.Reload()) // which ends the pause of its worker
		var got int
		if err := s.JSON(ctx, &got, `SELECT to_jsonb(count(*)) FROM pg_replication_slots WHERE synced AND NOT temporary`); err != nil || got == 3 {
			return err
		}
		return fmt.Errorf("%d of 3", got)
	})
	c.answers("doctor", 0, "standby_slot_missing", "SET (failover = true)")

	c.Must(standby.Stop(ctx, localpg.Fast))
	c.answers("doctor", 0, "standby_unreachable")
	c.Exec("n2", `INSERT INTO account VALUES (1, 'n2')`)
	lacked := c.flushed("n2").String()
	const passed = `SELECT confirmed_flush_lsn > $1::pg_lsn FROM pg_replication_slots WHERE slot_name ~ '_history_'`
	c.Exec("n2", `SELECT pg_logical_emit_message(true, 'test', repeat('x', 3 << 20))`)
	c.CaughtUp()
	slot, end := topology.RecoverySlotName("app", "n1", "n3"), c.flushed("n1")
	c.Eventually("a move stops short of what the standby lacks", func() error {
		at, err := n1.AdvanceSlot(ctx, slot, end)
		if err == nil && at >= end {
			t.Fatalf("the slot is at %s of %s", at, end)
		}
		return err
	})
	var changes int
	c.Must(n1.Peek(ctx, &changes, `SELECT count(*) FROM pg_logical_slot_peek_binary_changes($1, NULL, NULL, 'proto_version', '1', 'publication_names', 'mesh')`, slot))
	if changes == 0 {
		t.Error("a copy of the slot does not show the row")
	}
	// By then the history has long expired: recovery slots wait for ten seconds between two moves.
	for range 2 {
		c.Exec("n2", `SELECT pg_logical_emit_message(true, 'test', '')`)
		c.comesTrue(n2, `SELECT confirmed_flush_lsn >= $1::pg_lsn FROM pg_replication_slots WHERE slot_name ~ '_recovery_n2_n3$'`, c.flushed("n2").String())
	}
	if pgtest.Value[bool](c.Lab, "n2", passed, lacked) {
		t.Error("n2 has given up the history that n1's standby lacks")
	}

	standby.SetConf("track_commit_timestamp", "off")
	standby.SetConf("max_logical_replication_workers", "1")
	standby.SetConf("synchronized_standby_slots", "standby")
	c.Must(standby.Start(ctx))
	c.comesTrue(n2, passed, lacked)
	c.answers("doctor", 0, "track_commit_timestamp = 'off'", "max_logical_replication_workers = '1'", "its own slot")

	// After a switchover the old primary has slots that nobody would move.
	old := c.Mesh.Node("n1")
	c.Must(old.Stop(ctx, localpg.Fast), s.Slow(ctx, `SELECT pg_promote()`, nil), old.BeStandby())
	old.SetConf("primary_conninfo", standby.DSNFor("app"))
	c.Must(old.Start(ctx))
	c.comesTrue(n1, `SELECT count(*) = 0 FROM pg_replication_slots WHERE slot_name ~ '_history_|_recovery_'`)
}
