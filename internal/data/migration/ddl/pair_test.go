package ddl_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/migration/randomddl"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/db"
)

func start(t *testing.T, major int) *localpg.Server {
	t.Helper()
	return withRoles(t, pgtest.Server(t, localpg.ServerOptions{Major: major}))
}

func withRoles(t *testing.T, s *localpg.Server) *localpg.Server {
	t.Helper()
	if _, err := s.Exec(t.Context(), randomddl.Roles); err != nil {
		t.Fatal(err)
	}
	return s
}

// node is a database, with its schema when it last agreed with the other.
type node struct {
	t    *testing.T
	dsn  string
	conn *pgconn.PgConn
	// last is what the next reading goes on from.
	was, last *catalog.Snapshot
}

func newNode(t *testing.T, s *localpg.Server, suffix string) *node {
	t.Helper()
	name := strings.ToLower(regexp.MustCompile(`\W`).ReplaceAllString(t.Name(), "_"))
	name = name[max(0, len(name)-50):] + suffix
	if err := s.CreateDatabase(t.Context(), name); err != nil {
		t.Fatal(err)
	}
	return &node{t: t, dsn: s.DSNFor(name), conn: connect(t, s.DSNFor(name))}
}

func connect(t *testing.T, dsn string) *pgconn.PgConn {
	t.Helper()
	conn, err := pgconn.Connect(t.Context(), dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(t.Context()) })
	return conn
}

func (n *node) try(sql string) error { return n.conn.Exec(n.t.Context(), sql).Close() }

func (n *node) run(sql string) {
	n.t.Helper()
	if err := n.try(sql); err != nil {
		n.t.Fatalf("%s\n%v", sql, err)
	}
}

func (n *node) value(sql string) string {
	n.t.Helper()
	rows, err := db.Query(n.t.Context(), n.conn, sql)
	if err != nil {
		n.t.Fatal(err)
	}
	return string(rows[0][0])
}

// read checks that a reading which goes on from the last one finds the same as a first one.
func (n *node) read() *catalog.Snapshot {
	n.t.Helper()
	first, err := catalog.Read(n.t.Context(), n.conn, nil)
	if err == nil {
		n.last, err = catalog.Read(n.t.Context(), n.conn, n.last)
	}
	if err != nil {
		n.t.Fatal(err)
	}
	if diff := cmp.Diff(lines(first), lines(n.last)); diff != "" {
		n.t.Fatalf("the readings differ (-first +later):\n%s", diff)
	}
	return n.last
}

// lines has all that is stored of each object.
func lines(s *catalog.Snapshot) (out []string) {
	for _, o := range s.Objects {
		out = append(out, fmt.Sprintln(o.ID, o.Parent, o.Key(), o.Definition, o.Shape, o.Settings, o.Facts, o.Needs))
	}
	return out
}

// plan checks that nothing which a plan or a settlement leaves out of view would change them.
func (p pair) plan(author, follower ddl.Side) []ddl.Change {
	p.t.Helper()
	plan := ddl.Plan(author, follower)
	if whole := ddl.PlanWhole(author, follower); !reflect.DeepEqual(plan, whole) {
		p.t.Fatalf("the plan is\n%s\nbut with all objects in view\n%s", script(plan), script(whole))
	}
	sorted := func(a, b *catalog.Snapshot) [2][]string {
		return [2][]string{slices.Sorted(slices.Values(lines(a))), slices.Sorted(slices.Values(lines(b)))}
	}
	if diff := cmp.Diff(sorted(ddl.SettleWhole(author, follower)), sorted(ddl.NewBases(author, follower))); diff != "" {
		p.t.Fatalf("the bases differ (-with all objects in view +without):\n%s", diff)
	}
	return plan
}

func (n *node) side() ddl.Side { return ddl.Side{Was: n.was, Now: n.read()} }

func (n *node) dump() []string {
	n.t.Helper()
	out, err := exec.CommandContext(n.t.Context(), filepath.Join(n.value("SELECT setting FROM pg_config WHERE name = 'BINDIR'"), "pg_dump"), "-s", n.dsn).Output()
	if err != nil {
		n.t.Fatal(err)
	}
	// A table that has lost the index of its replica identity has none, as with NOTHING, but pg_dump does not say so.
	out = regexp.MustCompile(`\nALTER TABLE ONLY .* REPLICA IDENTITY NOTHING;\n`).ReplaceAll(out, nil)
	// LIKE gives the identity of an integer column a sequence of bigint, of which pg_dump prints the same bound differently.
	out = bytes.ReplaceAll(out, []byte("MAXVALUE 2147483647"), []byte("NO MAXVALUE"))
	// Grants are dumped in the order in which they were made.
	grants := regexp.MustCompile(`(?m)^GRANT .*\n`).FindAllString(string(out), -1)
	slices.Sort(grants)
	return append(strings.Split(regexp.MustCompile(`(?m)^(--|\\|GRANT ).*\n`).ReplaceAllString(string(out), ""), "\n"), grants...)
}

// pair is an author and a follower.
type pair struct {
	t    *testing.T
	a, b *node
}

func newPair(t *testing.T, a, b *localpg.Server, schema string) pair {
	t.Helper()
	p := pair{t, newNode(t, a, "_a"), newNode(t, b, "_b")}
	for _, n := range []*node{p.a, p.b} {
		n.run(schema)
		n.was = stored(t, n.read())
	}
	return p
}

// stored returns a snapshot as it comes back from a file.
func stored(t *testing.T, s *catalog.Snapshot) (back *catalog.Snapshot) {
	t.Helper()
	data, err := json.Marshal(s)
	if err == nil {
		err = json.Unmarshal(data, &back)
	}
	if err != nil {
		t.Fatal(err)
	}
	return back
}

func script(changes []ddl.Change) string {
	var b strings.Builder
	for _, c := range changes {
		fmt.Fprintf(&b, "-- %d %s %s\n%s;\n", c.Stage, c, c.Problem, strings.Join(c.SQL, ";\n"))
	}
	return b.String()
}

// transaction runs the first transaction of a plan, and returns the rest.
func (p pair) transaction(plan []ddl.Change) []ddl.Change {
	p.t.Helper()
	n := 1
	for n < len(plan) && plan[n].Stage == plan[0].Stage && (plan[0].Stage == ddl.Shape || plan[0].Stage == ddl.Drop) {
		n++
	}
	if err := db.Configure(p.t.Context(), p.b.conn, ddl.Settings()); err != nil {
		p.t.Fatal(err)
	}
	if !plan[0].Alone {
		p.b.run("BEGIN")
	}
	for _, c := range plan[:n] {
		for _, sql := range c.SQL {
			if err := p.b.try(sql); err != nil {
				p.t.Fatalf("%s\n%v\nin\n%s", sql, err, script(plan))
			}
		}
	}
	p.b.run("COMMIT")
	p.b.run("RESET ALL")
	return plan[n:]
}

// carry brings the author's changes to the follower, and returns the first plan. After each transaction for which
// interrupted says so, it goes on as another agent would, who knows only the bases.
func (p pair) carry(interrupted func() bool) []ddl.Change {
	p.t.Helper()
	author := p.a.side()
	present := p.b.side()
	author.Was, present.Was = ddl.NewBases(author, present) // as an agent does with each reading
	p.a.was, p.b.was = author.Was, present.Was
	first := p.plan(author, present)
	for plan, restarts := first, 0; len(plan) > 0; {
		if plan[len(plan)-1].Stage == ddl.Manual {
			p.t.Fatalf("left to a person:\n%s\nat first:\n%s", script(plan), script(first))
		}
		plan = p.transaction(plan)
		if len(plan) > 0 && (restarts > 8 || !interrupted()) {
			continue
		}
		follower := p.b.side()
		if back := p.plan(follower, author); len(back) > 0 {
			p.t.Fatalf("the follower is taken for an author:\n%s\nafter a part of:\n%s", script(back), script(first))
		}
		restarts++
		if restarts%2 == 0 {
			p.a.was, p.b.was = ddl.NewBases(author, follower)
			author.Was, follower.Was = p.a.was, p.b.was
		}
		done := len(plan) == 0
		plan = p.plan(author, follower)
		if done && len(plan) > 0 {
			p.t.Fatalf("still to do:\n%s\nafter:\n%s", script(plan), script(first))
		}
	}
	follower := p.b.side()
	if rest := ddl.Compare(follower.Now, author.Now); len(rest) > 0 {
		p.t.Fatalf("the schemas differ:\n%s\nafter:\n%s", script(rest), script(first))
	}
	p.a.was, p.b.was = ddl.NewBases(author, follower)
	if p.a.was != author.Now || p.b.was != follower.Now {
		p.t.Fatalf("the nodes do not agree after:\n%s", script(first))
	}
	return first
}

func (p pair) sameDumps() {
	p.t.Helper()
	if diff := cmp.Diff(p.a.dump(), p.b.dump()); diff != "" {
		p.t.Fatalf("pg_dump differs (-author +follower):\n%s", diff)
	}
}

func always() bool { return true }
