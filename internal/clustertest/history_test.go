package clustertest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/mark"
	"healer/topology"
)

// historyHolds waits until the node's history slot holds back so many MiB, and its mark dates it.
func (c *cluster) historyHolds(node string, least, most float64) {
	c.Helper()
	c.Eventually(fmt.Sprintf("the history of %s has %v to %v MiB", node, least, most), func() error {
		_, m, _ := mark.ParseHistory("app", c.Text(node,
			`SELECT coalesce(string_agg(roname, ' '), '') FROM pg_replication_origin WHERE roname ~ ':history:'`))
		got := pgtest.Value[float64](c.Lab, node, `SELECT coalesce(max(pg_current_wal_lsn() - restart_lsn) / 1048576, -1)::float8
			FROM pg_replication_slots WHERE slot_name = $1 AND confirmed_flush_lsn <= $2::pg_lsn`, topology.HistorySlotName("app", node), m.LSN.String())
		if got < least || got > most {
			return fmt.Errorf("%v MiB, marked %+v", got, m)
		}
		return nil
	})
}

func TestHistorySlot(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.cfg.History.MaxBytes = 8 << 20
	brief, off := *c.cfg, *c.cfg
	brief.History.Keep, off.History.Keep = time.Second, 0
	c.cfgs = map[string]*config.Config{"n2": &brief}
	c.startAll()
	const kept = `SELECT (SELECT count(*) FROM pg_replication_slots WHERE slot_name ~ '_history_')
		+ (SELECT count(*) FROM pg_replication_origin WHERE roname ~ ':history:')`
	for _, n := range c.Mesh.Names() {
		if got := pgtest.Value[int64](c.Lab, n, kept); got != 2 {
			t.Errorf("%s is healthy with %d of slot and mark", n, got)
		}
	}
	gone := func(node string) {
		t.Helper()
		c.Eventually(node+" keeps no history", func() error {
			if got := pgtest.Value[int64](c.Lab, node, kept); got != 0 {
				return fmt.Errorf("%d of slot and mark", got)
			}
			return nil
		})
	}
	write := func(node string, mib int) {
		for range 4 * mib {
			c.Exec(node, `SELECT pg_logical_emit_message(false, 'test', repeat('x', 262144)), pg_log_standby_snapshot()`)
		}
	}
	write("n1", 20)
	write("n2", 5)
	c.historyHolds("n1", 4, 8)
	c.historyHolds("n2", 0, 2)

	// Three slots fewer than the history needs are just enough for a recovery.
	c.Exec("n3", `SELECT pg_create_physical_replication_slot('other_' || i) FROM generate_series(1, current_setting('max_replication_slots')::int - 7) i`)
	c.Exec("n3", `SELECT pg_create_logical_replication_slot('other_0', 'pgoutput')`)
	gone("n3")
	c.Eventually("n3 says why", func() error {
		s, err := c.status("n3")
		if err == nil && !slices.ContainsFunc(s.Nodes[2].Findings, func(f topology.Finding) bool { return f.Code == topology.FindingHistoryRoom && !f.Blocking }) {
			err = fmt.Errorf("findings %+v", s.Nodes[2].Findings)
		}
		return err
	})
	c.Exec("n3", `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name ~ '^other_[012]$'`)
	write("n3", 1)
	c.historyHolds("n3", 0, 8)

	if err := c.stop("n1"); err != nil {
		t.Fatal(err)
	}
	c.cfgs["n1"] = &off
	c.start("n1")
	gone("n1")
}
