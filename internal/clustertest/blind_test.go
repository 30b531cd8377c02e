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
)

// because waits until the status of an agent gives a reason with these words.
func (c *cluster) because(agent, words string) {
	c.Helper()
	c.Eventually("the status says "+words, func() error {
		s, err := c.status(agent)
		if err == nil && !strings.Contains(strings.Join(s.Reasons, "\n"), words) {
			err = fmt.Errorf("%s: %q", s.State, s.Reasons)
		}
		return err
	})
}

// Tables that no subscription was refreshed for are named until their rows are equal, also after a refresh that could
// not finish.
func TestUnrefreshedTablesAreNamedAndFilled(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := leastPrivileged(t, 16)
	c.startAll()
	for _, n := range c.Mesh.Names() {
		c.script(n, `CREATE TABLE invoice (id int PRIMARY KEY); CREATE TABLE log (v text); ALTER TABLE invoice OWNER TO owner; ALTER TABLE log OWNER TO owner`)
	}
	c.script("n1", `INSERT INTO invoice VALUES (1), (2); INSERT INTO log VALUES ('a'), ('a')`)
	c.Exec("n2", `INSERT INTO invoice VALUES (3)`)
	c.because("n3", "n2 does not receive the changes that n1 makes to public.invoice, public.log")
	c.answers("verify", 3, "public.invoice", "healer link refresh --dry-run")
	c.answers("verify --tables public.invoice", 1, "id=3")
	c.answers("link refresh --dry-run", 1, "sub_n2_from_n1 of n2 would be refreshed", "id=3")
	if got := pgtest.Value[int64](c.Lab, "n3", `SELECT (SELECT count(*) FROM invoice) + count(*) FROM pg_subscription_rel WHERE srrelid = 'invoice'::regclass`); got != 0 {
		t.Errorf("a dry run has left %d rows", got)
	}
	c.answers("link refresh", 1, "--keyless")
	if _, said := c.command("doctor"); !strings.Contains(said, "table_unreceived") || strings.Contains(said, "makes to public.account") {
		t.Errorf("while rows are missing, doctor says:\n%s", said)
	}
	c.says("was refreshed", "link", "refresh", "--keyless")
	c.Exec("n3", `INSERT INTO invoice VALUES (4)`)
	c.CaughtUp()
	for _, n := range c.Mesh.Names() {
		if got := c.Text(n, `SELECT string_agg(id::text, '' ORDER BY id) || (SELECT string_agg(v, '') FROM log) FROM invoice`); got != "1234aa" {
			t.Errorf("%s has %s", n, got)
		}
	}
	c.says("no enabled subscription needs", "link", "refresh")
	c.rejoined("n1")
}

// A rewrite changes rows, and the log shows none of them.
func TestRewrittenTableIsCompared(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.cfg.Verification = config.Verification{Mode: config.VerifyContinuously, Interval: 500 * time.Millisecond, MaxRowsPerSecond: 1000}
	c.startAll()
	c.Exec("n1", `INSERT INTO account VALUES (1, 'n1', 1)`)
	written := time.Now()
	c.Eventually("the row is compared", func() error {
		s, err := c.status("n1")
		if err == nil && s.Verification.Until.Before(written) {
			err = errors.New("not yet")
		}
		return err
	})
	c.CaughtUp()
	c.Exec("n1", `ALTER TABLE account ALTER amount TYPE bigint USING amount * 100`)
	c.because("n1", "public.account(id=1)")
}

// By default Spock discards a whole transaction that changes a row of the gap, with its changes of other rows.
func TestSpockDiscardsAreRepaired(t *testing.T) {
	t.Parallel()
	c := newCluster(t, localpg.Options{Engine: localpg.Spock, Conf: map[string]string{"spock.exception_behaviour": "transdiscard"}}, nil)
	c.startAll()
	for _, n := range c.Mesh.Names() {
		c.historyHolds(n, 0, 16)
	}
	c.Exec("n2", `INSERT INTO entry VALUES ('n2', 1, '{}')`)
	c.script("n3", `BEGIN; SELECT spock.repair_mode(true); INSERT INTO entry VALUES ('n3', 9, '{}'); COMMIT`)
	c.lag(5)
	c.script("n2", `UPDATE account SET note = 'n2' WHERE id = 10001; INSERT INTO entry VALUES ('n2', 2, '{}'); DELETE FROM entry WHERE (region, no) = ('n2', 1)`)
	c.CaughtUp("n2", "n3")
	has := func(node, want string) {
		t.Helper()
		if got := c.Text(node, `SELECT string_agg(no::text, ' ' ORDER BY no) FROM entry WHERE region <> 'n1'`); got != want {
			t.Fatalf("%s has the entries %s, want %s", node, got, want)
		}
	}
	has("n3", "1 9")
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	c.recovered("n2", "n1", "n2", "n3")
	has("n2", "2")
	has("n3", "2 9")
}
