package clustertest

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"healer/api"
	"healer/config"
	"healer/events"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// Rows that drift apart while nothing is lost are found soon after they were written, reported by
// all agents, and no longer once they are equal.
func TestDriftingRowsAreFound(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	driftingRows(t, "")
}

// driftingRows is the test for one engine.
func driftingRows(t *testing.T, engine string) {
	c := newCluster(t, localpg.Options{Engine: engine, Schema: []string{`CREATE TABLE loose (v text)`}}, nil)
	c.cfg.Verification = config.Verification{Mode: config.VerifyContinuously, Interval: time.Second, MaxRowsPerSecond: 1000}
	c.startAll()
	compared := func(differing int) {
		t.Helper()
		since := time.Now()
		c.Eventually(fmt.Sprintf("all writes are compared, and %d rows differ", differing), func() (err error) {
			for _, n := range c.Mesh.Names() {
				s, failed := c.status(n)
				if failed != nil {
					return failed
				}
				state := map[bool]api.State{true: api.Healthy, false: api.Critical}[differing == 0]
				if v := s.Verification; v == nil || v.Until.Before(since) || v.Differing != differing || s.State != state {
					err = errors.Join(err, fmt.Errorf("%s: %s %v: %+v", n, s.State, s.Reasons, v))
				}
			}
			return err
		})
	}
	for _, n := range c.Mesh.Names() {
		c.Exec(n, `INSERT INTO account SELECT hashtext($1) % 1000 * 1000 + i, $1, i FROM generate_series(1, 300) i`, n)
		c.Exec(n, `UPDATE account SET amount = amount + 1 WHERE owner = $1`, n)
		c.Exec(n, `INSERT INTO loose VALUES ($1)`, n)
	}
	compared(0)

	// What is written under a replication origin is not sent to the others.
	silently := func(node, sql string) {
		t.Helper()
		c.Exec(node, `SELECT pg_replication_origin_create('stranger') WHERE NOT EXISTS (SELECT FROM pg_replication_origin WHERE roname = 'stranger')`)
		c.Exec(node, `SELECT pg_replication_origin_session_setup('stranger'); BEGIN; `+sql+`; COMMIT; SELECT pg_replication_origin_session_reset()`)
	}
	const row = `(SELECT min(id) FROM account WHERE owner = 'n1')`
	silently("n2", `UPDATE account SET note = 'drifted' WHERE id = `+row)
	silently("n3", `DELETE FROM account WHERE id = 1 + `+row)
	compared(2)
	s, err := c.status("n1")
	if err != nil {
		t.Fatal(err)
	}
	if rows := s.Verification.Rows; rows[0].Table != "public.account" || len(rows[0].MissingOn)+len(rows[1].MissingOn) != 1 ||
		rows[0].Cause != "not_sent" || rows[1].Cause != "not_sent" {
		t.Errorf("the status has %+v, want a row that differs and one that is missing on n3, because that was not sent", rows)
	}
	s, err = c.status("n2")
	if err != nil || len(s.Verification.Left) != 1 || s.Verification.Left[0].Table != "public.loose" {
		t.Errorf("not compared: %+v, %v, want the table without a key", s.Verification, err)
	}

	// An agent that was away reports the same, and what happened meanwhile.
	if err := c.stop("n2"); err != nil {
		t.Fatal(err)
	}
	silently("n2", `UPDATE account SET note = 'drifted' WHERE id = 2 + `+row)
	c.start("n2")
	compared(3)

	// After a TRUNCATE the whole table is compared: not all of its rows are in the log.
	silently("n2", `TRUNCATE entry`)
	c.Eventually("the truncated table was compared", func() error {
		s, err := c.status("n2")
		if v := s.Verification; err != nil || len(v.Owed) > 0 || strings.Count(c.said("n2"), "a whole table was compared") == 0 {
			return errors.Join(err, fmt.Errorf("%+v", v))
		}
		return nil
	})

	silently("n2", `UPDATE account SET note = NULL WHERE note = 'drifted'`)
	silently("n3", `INSERT INTO account SELECT 1 + min(id), 'n1', 3 FROM account WHERE owner = 'n1'`)
	compared(0)

	if c.Mesh.Engine() == localpg.Spock {
		return // the last update wins on both nodes
	}
	// Each of two nodes gets the other's write of a row after its own.
	both := func(on bool) {
		for _, to := range []string{"n1", "n2"} {
			if err := c.Mesh.Follow(t.Context(), to, map[string]string{"n1": "n2", "n2": "n1"}[to], on); err != nil {
				t.Fatal(err)
			}
		}
	}
	both(false)
	for _, n := range []string{"n1", "n2"} {
		c.Exec(n, `UPDATE account SET note = $1 WHERE id = (SELECT max(id) FROM account WHERE owner = 'n3')`, n)
	}
	both(true)
	compared(1)
	s, err = c.status("n3")
	if err != nil || s.Verification.Rows[0].Cause != "conflict" {
		t.Errorf("%+v, %v: want that a conflict is the cause", s.Verification, err)
	}
}

// Rows that differed before any agent ran are found when the tables are compared whole.
func TestWholeTablesAreCompared(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	wholeTables(t, "")
}

func wholeTables(t *testing.T, engine string) {
	c := newCluster(t, localpg.Options{Engine: engine}, nil)
	c.cfg.Verification.Every, c.cfg.Verification.Interval = 2*time.Second, 200*time.Millisecond
	c.Exec("n1", `INSERT INTO account SELECT i, 'n1', i FROM generate_series(1, 2000) i`)
	c.CaughtUp("n1", "n2", "n3")
	const silently = `DO $$ BEGIN PERFORM pg_replication_origin_create('stranger'); PERFORM pg_replication_origin_session_setup('stranger');
		DELETE FROM account WHERE id = 17; PERFORM pg_replication_origin_session_reset(); END $$`
	c.Exec("n3", silently)
	for _, n := range c.Mesh.Names() {
		c.start(n)
	}
	shown := func(what string, state api.State, differing int) {
		t.Helper()
		c.Eventually(what, func() error {
			s, err := c.status("n2")
			if err != nil || s.State != state || s.Verification.Differing != differing {
				return errors.Join(err, fmt.Errorf("%s %v: %+v", s.State, s.Reasons, s.Verification))
			}
			return nil
		})
	}
	shown("the missing row is found", api.Critical, 1)
	c.Exec("n1", `DELETE FROM account WHERE id = 17`)
	shown("it is gone everywhere", api.Healthy, 0)
}

// Where the file says so, rows that drift apart are made equal as soon as they are found.
func TestDriftingRowsAreRepaired(t *testing.T) {
	t.Parallel()
	repairedRows(t, "")
}

func repairedRows(t *testing.T, engine string) {
	c := newCluster(t, localpg.Options{Engine: engine}, nil)
	c.cfg.Verification = config.Verification{Mode: config.VerifyContinuously, Repair: config.RepairRows, Interval: time.Second, MaxRowsPerSecond: 1000}
	c.startAll()
	// Several agents may find the same row, so the last event about it says how it stands.
	var mu sync.Mutex
	last := map[string]events.Kind{}
	c.eachEvent("n2", func(e events.Event) {
		var d events.Divergence
		if k := e.Kind(); k != events.DivergenceFound && k != events.DivergenceRepaired {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		if err := json.Unmarshal(e.Data, &d); err != nil {
			t.Error(err)
		}
		last[d.Key] = e.Kind()
	})
	c.Exec("n1", `INSERT INTO account SELECT i, 'n1', i FROM generate_series(1, 300) i`)
	c.CaughtUp()
	// What is written under a replication origin is not sent to the others. The WAL has it all the same.
	for node, sql := range map[string]string{
		"n1": `DELETE FROM account WHERE id = 3`,
		"n2": `UPDATE account SET note = 'drifted' WHERE id = 1`,
		"n3": `DELETE FROM account WHERE id = 2`,
	} {
		c.Exec(node, `DO $$ BEGIN PERFORM pg_replication_origin_create('stranger'); PERFORM pg_replication_origin_session_setup('stranger');
			`+sql+`; PERFORM pg_replication_origin_session_reset(); END $$`)
	}
	c.Eventually("three rows were found, and are equal again", func() error {
		mu.Lock()
		defer mu.Unlock()
		repaired := events.DivergenceRepaired
		if want := map[string]events.Kind{"id=1": repaired, "id=2": repaired, "id=3": repaired}; !maps.Equal(last, want) {
			return fmt.Errorf("%v", last)
		}
		return nil
	})
	c.rejoined("n1")
	for _, n := range c.Mesh.Names() {
		if got := c.Text(n, `SELECT string_agg(id || coalesce(note, ''), ' ' ORDER BY id) FROM account WHERE id < 5`); got != "1drifted 4" {
			t.Errorf("%s has %s", n, got)
		}
	}
}
