package nodes_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// A new node gets the backlogs of its peers in any order, and ends with the last version of each row all the same.
func TestAddRepairsBacklogsOutOfOrder(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabOf(t, localpg.Options{Schema: []string{`CREATE SCHEMA "Odd"; CREATE TABLE t (id text PRIMARY KEY, v text)`}})
	l.unlink()
	l.Exec("n1", `INSERT INTO t SELECT unnest('{lock, updated, n1 later, n2 later}'::text[]), 'old'`)
	programs, err := localpg.Find(pgtest.Major(t))
	l.Must(err)
	add := func(name string) []string {
		return []string{"add", name, "--yes", "--pg-bin", programs.BinDir, "--dsn", fmt.Sprint("host=127.0.0.1 port=", l.Mesh.Node(name).Port())}
	}
	const all = `SELECT string_agg(id || '=' || v, ', ' ORDER BY id) FROM t WHERE id <> 'lock'`
	await := func(node, rows string) {
		t.Helper()
		l.Eventually(node+" has "+rows, func() error {
			if got := l.Text(node, all); !strings.Contains(got, rows) {
				return fmt.Errorf("it has %s", got)
			}
			return nil
		})
	}
	l.ok(&struct{}{}, add("n2")...)
	l.killAt("catch_up", add("n3")...)

	// What n1 writes from here on waits on n3 behind a lock.
	holder, err := l.Mesh.Node("n3").Connect(t.Context())
	l.Must(err)
	_, err = holder.Exec(t.Context(), `BEGIN; SELECT FROM t WHERE id = 'lock' FOR UPDATE`)
	l.Must(err)
	l.Exec("n1", `UPDATE t SET v = v WHERE id = 'lock'`)
	l.Exec("n1", `INSERT INTO t VALUES ('inserted', 'n1'), ('deleted', 'n1'); UPDATE t SET v = 'n1' WHERE id = 'updated'`)
	await("n2", "updated=n1")
	l.Exec("n2", `UPDATE t SET v = 'n2' WHERE id IN ('inserted', 'updated'); DELETE FROM t WHERE id = 'deleted'`)
	await("n1", "updated=n2")

	// The peers exchange two versions of a row, so that the source has the older one of 'n1 later'.
	links := func(how string) {
		for to, from := range map[string]string{"n1": "n2", "n2": "n1"} {
			l.Exec(to, "ALTER SUBSCRIPTION "+topology.MeshSlotName(l.Mesh.Database(), from, to)+" "+how)
		}
	}
	links("DISABLE")
	for _, n := range []string{"n1", "n2"} {
		l.Eventually(n+" has no worker for its peer", func() error {
			if pgtest.Value[int64](l.Lab, n, `SELECT count(pid) FROM pg_stat_subscription JOIN pg_subscription ON oid = subid WHERE NOT subenabled`) > 0 {
				return errors.New("it still runs")
			}
			return nil
		})
	}
	l.Exec("n1", `UPDATE t SET v = 'n1' WHERE id = 'n2 later'`)
	l.Exec("n2", `UPDATE t SET v = 'n2' WHERE id LIKE '% later'`)
	l.Exec("n1", `UPDATE t SET v = 'n1' WHERE id = 'n1 later'`)
	links("ENABLE")
	await("n3", "n2 later=n2")
	l.Must(holder.Close(t.Context()))
	await("n3", "deleted=n1, inserted=n1, n1 later=n1, n2 later=n1, updated=n1")

	var d rebuiltDoc
	l.ok(&d, add("n3")...)
	for node, want := range map[string]string{
		"n1": "inserted=n2, n1 later=n2, n2 later=n2, updated=n2",
		"n2": "inserted=n2, n1 later=n1, n2 later=n1, updated=n2",
		"n3": "inserted=n2, n1 later=n1, n2 later=n2, updated=n2",
	} {
		if got := l.Text(node, all); got != want {
			t.Errorf("%s has %s, want %s", node, got, want)
		}
	}
	for _, note := range []string{"4 rows on n3 still differed", "2 rows differ between other nodes", "healer repairs show"} {
		if !strings.Contains(strings.Join(d.Notes, "\n"), note) {
			t.Errorf("no note says %q: %q", note, d.Notes)
		}
	}
}
