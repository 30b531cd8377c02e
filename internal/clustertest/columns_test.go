package clustertest

import (
	"errors"
	"fmt"
	"regexp"
	"testing"
	"time"

	"healer/api"
	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

const peopleSchema = `CREATE TABLE team (id int PRIMARY KEY);
CREATE TABLE users (id int PRIMARY KEY, password text, seen text, lo int, hi int, team int REFERENCES team, bio text,
	CHECK (lo <= hi), UNIQUE (lo, hi));
ALTER TABLE users REPLICA IDENTITY FULL, ALTER bio SET STORAGE EXTERNAL;
CREATE TABLE "Visits" (id int PRIMARY KEY, a int, b int) PARTITION BY RANGE (id); ALTER TABLE "Visits" REPLICA IDENTITY FULL;
CREATE TABLE visits_all PARTITION OF "Visits" DEFAULT; ALTER TABLE visits_all REPLICA IDENTITY FULL;
CREATE TABLE unlisted (id int PRIMARY KEY, a int, b int); ALTER TABLE unlisted REPLICA IDENTITY FULL`

// newPeople is a mesh with tables that are merged by column. Its agents have made their slots and are stopped, so that no
// comparison comes between the writes of a test.
func newPeople(t *testing.T) *cluster {
	c := newCluster(t, localpg.Options{Schema: []string{peopleSchema}}, nil)
	c.cfg.ByColumn = []topology.TableName{{Schema: "public", Name: "USERS"}, {Schema: "public", Name: "Visits"}}
	c.cfg.Verification = config.Verification{Mode: config.VerifyContinuously, Repair: config.RepairRows, Interval: time.Second, MaxRowsPerSecond: 5000}
	c.startAll()
	c.Exec("n3", `INSERT INTO team VALUES (1), (2); INSERT INTO "Visits" VALUES (1, 0, 0); INSERT INTO unlisted VALUES (1, 0, 0);
		INSERT INTO users SELECT i, 'old', 'never', i * 10, i * 10 + 5, 1, repeat('o', 9000) FROM generate_series(1, 11) i`)
	c.comparedAndHealthy()
	c.stopAll()
	return c
}

func (c *cluster) comparedAndHealthy() {
	c.Helper()
	since := time.Now()
	c.Eventually("all writes are compared", func() (err error) {
		for _, n := range c.Mesh.Names() {
			if s, failed := c.status(n); failed != nil || s.State != api.Healthy || s.Verification == nil || s.Verification.Until.Before(since) {
				err = errors.Join(err, failed, fmt.Errorf("%s: %s %v", n, s.State, s.Reasons))
			}
		}
		return err
	})
}

// concurrently runs statements in this order, each on its node, before any reaches another node.
func (c *cluster) concurrently(writes ...[2]string) {
	c.Helper()
	follow := func(on bool) {
		for _, to := range c.Mesh.Names() {
			for _, from := range c.Mesh.Names() {
				if to != from {
					c.Must(c.Mesh.Follow(c.Context(), to, from, on))
				}
			}
		}
	}
	follow(false)
	for _, w := range writes {
		c.Exec(w[0], w[1])
	}
	follow(true)
	c.CaughtUp()
}

// users reports the nodes on which a row is not as wanted.
func (c *cluster) users(want map[int]string) (err error) {
	for _, n := range c.Mesh.Names() {
		for id, row := range want {
			const sql = `SELECT coalesce(min(row(password, seen, lo, hi, team, left(bio, 1), length(bio))::text), 'gone') FROM users WHERE id = %d`
			if got := c.Text(n, fmt.Sprintf(sql, id)); got != row {
				err = errors.Join(err, fmt.Errorf("%s has %s as user %d, want %s", n, got, id, row))
			}
		}
	}
	return err
}

// Agents give each column its last change, also where the nodes are equal; where that breaks a constraint, the later row stands.
func TestAgentsMergeByColumn(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newPeople(t)
	c.concurrently(
		[2]string{"n1", `UPDATE users SET password = 'new' WHERE id IN (1, 2, 4, 9, 11); UPDATE users SET bio = repeat('n', 8000) WHERE id = 3;
			UPDATE users SET lo = 54 WHERE id = 5; UPDATE users SET team = 2 WHERE id = 6; UPDATE users SET lo = 1 WHERE id = 7;
			UPDATE users SET password = '' WHERE id = 10; UPDATE "Visits" SET a = 1; UPDATE unlisted SET a = 1`},
		[2]string{"n1", `UPDATE users SET password = 'newer', seen = 'yesterday' WHERE id = 2`},
		[2]string{"n2", `UPDATE users SET seen = 'today' WHERE id IN (1, 2, 3, 6, 11); UPDATE users SET bio = repeat('n', 8000) WHERE id = 4;
			UPDATE users SET hi = 51 WHERE id = 5; UPDATE users SET hi = 999 WHERE id = 7; DELETE FROM users WHERE id = 9;
			UPDATE users SET seen = NULL WHERE id = 10; UPDATE "Visits" SET b = 2; UPDATE unlisted SET b = 2`},
		[2]string{"n3", `UPDATE users SET hi = 29 WHERE id = 2; UPDATE users SET lo = 1, hi = 999 WHERE id = 8; DELETE FROM team WHERE id = 2`},
	)
	c.Exec("n1", `UPDATE users SET password = password, seen = 'again' WHERE id = 11`) // over the row that lacks the password
	c.CaughtUp()
	c.Must(c.users(map[int]string{11: "(old,again,110,115,1,o,9000)"}))

	c.startAll()
	want := map[int]string{
		1: "(new,today,10,15,1,o,9000)", 2: "(newer,today,20,29,1,o,9000)", 3: "(old,today,30,35,1,n,8000)", 4: "(new,never,40,45,1,n,8000)",
		5: "(old,never,50,51,1,o,9000)", 6: "(old,today,60,65,1,o,9000)", 7: "(old,never,70,999,1,o,9000)", 8: "(old,never,1,999,1,o,9000)",
		9: "gone", 10: `("",,100,105,1,o,9000)`, 11: "(new,again,110,115,1,o,9000)",
	}
	c.Eventually("the rows are merged", func() error { return c.users(want) })
	c.comparedAndHealthy()
	stored := func() (all string) {
		for _, n := range c.Mesh.Names() {
			all += c.Text(n, `SELECT string_agg(xmin::text, ' ' ORDER BY id) FROM users WHERE id <> 5`)
		}
		return all
	}
	before := stored()
	c.Exec("n2", `UPDATE users SET hi = 59 WHERE id = 5`) // now the constraint would allow n1's change, which has lost
	want[5] = "(old,never,50,59,1,o,9000)"
	c.comparedAndHealthy()
	c.Must(c.users(want))
	if stored() != before {
		t.Error("merged rows were written again")
	}
	for _, n := range c.Mesh.Names() {
		if got := c.Text(n, `SELECT v::text || u::text FROM "Visits" v, unlisted u`); got != "(1,1,2)(1,0,2)" {
			t.Errorf("%s has %s in a partition and in a table that is not listed", n, got)
		}
	}
}

// healer verify --repair merges too, but takes no value from before a migration. The merge can be undone, for good.
func TestAMergeByColumnIsUndone(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newPeople(t)
	c.concurrently([2]string{"n1", `UPDATE users SET password = 'new', lo = 11 WHERE id = 1`}, [2]string{"n2", `UPDATE users SET seen = 'today' WHERE id = 1`})
	for _, n := range c.Mesh.Names() {
		c.Exec(n, `ALTER TABLE users ALTER lo TYPE bigint USING -lo`)
	}
	code, said := c.command("verify", "--repair")
	id := regexp.MustCompile(`healer repairs show (\S+)`).FindStringSubmatch(said)
	if code != 0 || id == nil {
		t.Fatalf("the repair ended with %d:\n%s", code, said)
	}
	c.Must(c.users(map[int]string{1: "(new,today,-10,15,1,o,9000)"}))
	c.says("by_column", "repairs", "show", id[1])
	c.says("1 restored", "repairs", "undo", id[1])
	c.Must(c.users(map[int]string{1: "(old,today,-10,15,1,o,9000)"}))

	c.concurrently([2]string{"n3", `UPDATE users SET hi = 16 WHERE id = 1`}, [2]string{"n2", `UPDATE users SET seen = 'again' WHERE id = 1`})
	c.says("EQUAL", "verify", "--repair")
	c.Must(c.users(map[int]string{1: "(old,again,-10,16,1,o,9000)"}))
}
