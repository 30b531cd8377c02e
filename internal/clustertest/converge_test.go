package clustertest

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// turn enables or disables subscriptions, each given as its subscriber and its provider.
func (c *cluster) turn(on bool, links ...[2]string) {
	c.Helper()
	for _, l := range links {
		c.Must(c.Mesh.Follow(c.Context(), l[0], l[1], on))
		if !on {
			c.becomes("0", fmt.Sprintf(`SELECT count(*)::text FROM pg_replication_slots WHERE active AND slot_name = '%s'`, localpg.SubscriptionName(l[0], l[1])), l[1])
		}
	}
}

// becomes waits until a query has that result on the nodes.
func (c *cluster) becomes(want, sql string, nodes ...string) {
	c.Helper()
	c.Eventually(sql, func() (err error) {
		for _, n := range nodes {
			if got := c.Text(n, sql); got != want {
				err = errors.Join(err, fmt.Errorf("%s has %q, want %q", n, got, want))
			}
		}
		return err
	})
}

// The last write stands without a person: if it is on no node any more, if all rows of a table are contested, and on
// those nodes that a stuck link does not lead to.
func TestConflictsConverge(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.cfg.Profile = config.HandsOff
	c.cfg.Verification = config.Verification{Mode: config.VerifyContinuously, Repair: config.RepairRows, Interval: time.Second, MaxRowsPerSecond: 2000}
	c.startAll()
	all := c.Mesh.Names()
	for _, n := range all {
		c.historyHolds(n, 0, 16)
	}
	const owners = `SELECT string_agg(DISTINCT owner, ' ') FROM account`
	c.Exec("n1", `INSERT INTO account SELECT i, 'nobody', i FROM generate_series(1, 200) i`)
	c.CaughtUp()

	// Each node gets the last write first, and an earlier one after it.
	ofLast, others := [][2]string{{"n1", "n3"}, {"n2", "n3"}}, [][2]string{{"n1", "n2"}, {"n2", "n1"}, {"n3", "n1"}, {"n3", "n2"}}
	c.turn(false, append(ofLast, others...)...)
	for _, n := range all {
		c.Exec(n, `UPDATE account SET owner = $1`, n)
	}
	c.turn(true, ofLast...)
	c.becomes("n3", owners, all...)
	c.turn(true, others...)
	c.CaughtUp()
	c.becomes("n3", owners, all...)

	swap := [][2]string{{"n1", "n3"}, {"n3", "n1"}}
	c.turn(false, append(swap, [2]string{"n2", "n1"})...)
	c.Exec("n1", `UPDATE account SET owner = 'first'`)
	c.Exec("n3", `UPDATE account SET owner = 'second'`)
	c.turn(true, swap...)
	c.CaughtUp("n1", "n3")
	c.becomes("second", owners, "n1", "n3")
	c.turn(true, [2]string{"n2", "n1"})
	c.CaughtUp()
	c.becomes("second", owners, all...)
	c.rejoined("n2")
	c.Eventually("three conflicts of each row are counted on n3", func() error {
		s, err := c.status("n3")
		if err == nil && (len(s.Verification.Conflicts) != 1 || s.Verification.Conflicts[0].Total != 600) {
			err = fmt.Errorf("it has counted %+v", s.Verification)
		}
		return err
	})
}

// Two nodes upsert a row. On n1 an older UPDATE replaces the last one, which the others then leave out with n1's INSERT.
func TestLastUpsertIsPutBack(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.cfg.Profile, c.cfg.Links.Heal = config.HandsOff, config.HealLinks
	c.cfg.Verification = config.Verification{Mode: config.VerifyContinuously, Repair: config.RepairRows, Interval: time.Second, MaxRowsPerSecond: 2000}
	c.startAll()
	all := c.Mesh.Names()
	for _, n := range all {
		c.historyHolds(n, 0, 16)
	}
	const owner = `SELECT coalesce(min(owner), '') FROM account WHERE id = 1`
	fromN1, toN1 := [][2]string{{"n2", "n1"}, {"n3", "n1"}}, [2]string{"n1", "n3"}
	c.turn(false, append(fromN1, toN1)...)
	c.Exec("n3", `INSERT INTO account VALUES (1, 'n3')`)
	c.Exec("n1", `INSERT INTO account VALUES (1, 'n1')`)
	c.Exec("n3", `INSERT INTO account VALUES (2, 'n3')`)
	c.turn(true, toN1)
	c.becomes("2", `SELECT count(*)::text FROM account`, "n1")
	c.becomes("0", `SELECT count(*)::text FROM pg_replication_origin WHERE roname ~ '^healer:link'`, "n1")

	c.turn(false, toN1)
	c.Exec("n3", `UPDATE account SET owner = 'early' WHERE id = 1`)
	c.Exec("n1", `UPDATE account SET owner = 'last' WHERE id = 1`)
	c.turn(true, toN1)
	c.becomes("early", owner, all...)
	c.turn(true, fromN1...)
	c.CaughtUp()
	c.becomes("last", owner, all...)
}

// Without a continuous comparison, the backlog of a link that was held up is compared, although no agent that has seen the
// delay is still running.
func TestBacklogOfALinkIsSettled(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := leastPrivileged(t, 0)
	c.startAll()
	all := c.Mesh.Names()
	for _, n := range all {
		c.historyHolds(n, 0, 16)
	}
	c.Exec("n1", `INSERT INTO account VALUES (9, 'old')`)
	c.CaughtUp()
	held := [2]string{"n2", "n1"}
	c.turn(false, held)
	c.script("n1", `INSERT INTO account VALUES (1, 'new'), (2, 'new'); UPDATE account SET owner = 'earlier' WHERE id = 9`)
	c.CaughtUp("n1", "n3")
	c.script("n3", `UPDATE account SET owner = 'paid' WHERE id = 1; DELETE FROM account WHERE id = 2`)
	c.CaughtUp("n2", "n3")
	c.Exec("n2", `UPDATE account SET owner = 'later' WHERE id = 9`)
	const marks = `SELECT count(*)::text FROM pg_replication_origin WHERE roname ~ ':n2=~'`
	c.becomes("1", marks, "n1")
	c.stopAll()
	c.turn(true, held)
	c.CaughtUp()
	for _, n := range all {
		c.start(n)
	}
	c.becomes("1=paid 9=later", `SELECT string_agg(id || '=' || owner, ' ' ORDER BY id) FROM account`, all...)
	c.becomes("0", marks, "n1")
	c.rejoined("n2")
}
