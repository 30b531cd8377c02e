package clustertest

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"healer/api"
	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// withDocs is a cluster that repairs conflicts, and has a table whose bodies are not compressed.
func withDocs(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, localpg.Options{Schema: []string{
		`CREATE TABLE docs (id int PRIMARY KEY, title text, body text)`, `ALTER TABLE docs ALTER body SET STORAGE EXTERNAL`,
	}}, nil)
	c.cfg.Profile = config.HandsOff
	c.cfg.Verification = config.Verification{Mode: config.VerifyContinuously, Repair: config.RepairRows, Interval: time.Second, MaxRowsPerSecond: 2000}
	c.startAll()
	for _, n := range c.Mesh.Names() {
		c.historyHolds(n, 0, 16)
	}
	return c
}

// loseLastWrite has n1 and n2 give all docs a title, and then n3 the title "last", after these transactions. Each node applies
// the write of n3 first.
func (c *cluster) loseLastWrite(onN3 ...string) {
	c.Helper()
	c.CaughtUp()
	ofLast, others := [][2]string{{"n1", "n3"}, {"n2", "n3"}}, [][2]string{{"n1", "n2"}, {"n2", "n1"}, {"n3", "n1"}, {"n3", "n2"}}
	c.turn(false, append(ofLast, others...)...)
	c.Exec("n1", `UPDATE docs SET title = 'first'`)
	c.Exec("n2", `UPDATE docs SET title = 'second'`)
	for _, sql := range onN3 {
		c.script("n3", sql)
	}
	c.turn(true, ofLast...)
	c.becomes("last", titles, c.Mesh.Names()...)
	c.turn(true, others...)
	c.CaughtUp()
}

const titles = `SELECT string_agg(DISTINCT title, ' ') FROM docs`

// passesRounds waits until an agent has compared its node's writes so many times more.
func (c *cluster) passesRounds(node string, rounds int) {
	c.Helper()
	for range rounds {
		since := time.Now()
		c.Eventually("a round of "+node, func() error {
			if s, err := c.status(node); err != nil || s.Verification == nil || s.Verification.Until.Before(since) {
				return errors.Join(err, fmt.Errorf("%+v", s.Verification))
			}
			return nil
		})
	}
}

// The WAL of the last write lacks the TOAST values that it left alone, and the older writes have replaced them.
func TestLastWriteIsPutBackWithItsTOASTValues(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := withDocs(t)
	c.Exec("n1", `INSERT INTO docs VALUES (1, '', NULL), (2, '', 'short'), (3, '', repeat('c', 9000)), (4, '', repeat('d', 9000))`)
	c.loseLastWrite(
		`UPDATE docs SET body = repeat('b', 9000) WHERE id = 2`,
		`UPDATE docs SET body = repeat('a', 9000) WHERE id = 1; UPDATE docs SET body = NULL WHERE id = 4; UPDATE docs SET title = 'last'`,
	)
	c.becomes("last", titles, c.Mesh.Names()...)
	for _, n := range c.Mesh.Names() {
		const want = "a9000 b9000 c9000 null"
		if got := c.Text(n, `SELECT string_agg(coalesce(left(body, 1) || length(body), 'null'), ' ' ORDER BY id) FROM docs`); got != want {
			t.Errorf("%s has the bodies %q, want %q", n, got, want)
		}
	}
}

// A write waits to be put back during a pause, over a restart of its agent, and while a history cannot be read.
func TestLastWriteWaitsToBePutBack(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for name, resume := range map[string]func(*cluster){
		"restart": func(c *cluster) {
			c.Must(c.stop("n3"))
			c.mustSteer("n1", api.Resume, api.SteerRequest{})
			c.becomes("second", titles, c.Mesh.Names()...)
			c.start("n3")
		},
		"no free slot": func(c *cluster) {
			c.Must(c.stop("n1")) // its reader has a temporary slot
			c.Eventually("all slots are taken", func() error {
				return c.Mesh.Exec(c.Context(), "n1", `SELECT pg_create_physical_replication_slot('taken_' || i) FROM generate_series(
					(SELECT count(*) + 1 FROM pg_replication_slots WHERE NOT temporary), current_setting('max_replication_slots')::int) i`)
			})
			c.mustSteer("n3", api.Resume, api.SteerRequest{})
			c.becomes("second", titles, c.Mesh.Names()...)
			c.passesRounds("n3", 2)
			c.Exec("n1", `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name ~ '^taken_'`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := withDocs(t)
			c.Exec("n1", `INSERT INTO docs VALUES (1, '', '')`)
			c.mustSteer("n3", api.Pause, api.SteerRequest{})
			for _, n := range c.Mesh.Names() {
				c.Eventually(n+" is paused", func() error {
					if s, err := c.status(n); err != nil || !s.Paused {
						return errors.Join(err, fmt.Errorf("%+v", s.Reasons))
					}
					return nil
				})
			}
			c.loseLastWrite(`UPDATE docs SET title = 'last'`)
			c.passesRounds("n3", 4)
			resume(c)
			c.becomes("last", titles, c.Mesh.Names()...)
		})
	}
}
