package schemachange_test

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/randomddl"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/schema"
	"healer/internal/workflow/schemachange"
)

// unfit matches what rows that other nodes write meanwhile may violate, what takes a table's key away, what needs a person's word,
// and what leaves no trace of the default that some rows have got.
var unfit = regexp.MustCompile(`SET NOT NULL|ADD (CONSTRAINT|CHECK|UNIQUE|PRIMARY|FOREIGN|GENERATED)|UNIQUE INDEX|TYPE .* USING|` +
	`DROP (CONSTRAINT|INDEX|SCHEMA|TYPE)|REPLICA IDENTITY|TACH PARTITION|CASCADE; CREATE|DOMAIN|DROP SEQUENCE|SET DEFAULT (nextval|')|` +
	`^[^;]*DROP DEFAULT`)

// A client on each node writes to all tables while one node runs the statements, and while the others follow.
// HEALER_DDL_SEEDS=100-199 tries other seeds.
func TestRandomDeploymentsUnderWrites(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	var from, to uint64
	if _, err := fmt.Sscanf(cmp.Or(os.Getenv("HEALER_DDL_SEEDS"), "1-2"), "%d-%d", &from, &to); err != nil {
		t.Fatal(err)
	}
	for seed := from; seed <= to; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			o := localpg.Options{Schema: []string{randomddl.Roles, withWritten(randomddl.FirstSchema), "ALTER TABLE b ALTER s SET DEFAULT ''"}}
			if seed%2 == 0 {
				o.Tables = []string{"a", "b", "p"} // Healer has to publish the others
			}
			l, r := newLab(t, o), rand.New(rand.NewPCG(seed, 0))
			l.Everywhere("ALTER SYSTEM SET wal_retrieve_retry_interval = '1s'") // workers fail for long, and each start costs much
			l.Everywhere("SELECT pg_reload_conf()")
			l.Everywhere("DROP TABLE t") // it lacks the clients' columns
			l.synced()
			clients := l.startClients(seed)
			for range 3 {
				l.migrate(r, l.Mesh.Names()[r.IntN(3)], clients)
				l.synced()
			}
			clients.stop()
			for _, table := range l.tables("n1") {
				l.all("TABLE "+table, "")
				clients.check(table)
			}
			for _, n := range []string{"n2", "n3"} {
				if diff := gocmp.Diff(l.dump("n1"), l.dump(n)); diff != "" {
					t.Errorf("pg_dump differs (-n1 +%s):\n%s", n, diff)
				}
			}
		})
	}
}

// unfilledSQL selects the columns that must have a value, and of which the catalog does not say what a row gets that lacks them.
const unfilledSQL = `SELECT array_agg(ROW(attrelid, attnum)::text) FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
WHERE relkind = 'r' AND attnum > 0 AND attnotnull AND NOT atthasdef AND NOT atthasmissing AND attidentity = '' AND attrelid <= $1`

// remadeSQL asks whether a table that is newer than OID $1 has the name of one of $2, a JSON object from names to OIDs, that is gone.
// That is left to a person, because a restore looks the same.
const remadeSQL = `SELECT EXISTS (SELECT FROM jsonb_each_text($2) t(name, was) JOIN pg_class c ON c.oid = to_regclass(name)
WHERE c.oid > $1 AND c.relkind IN ('r', 'p') AND was::oid NOT IN (SELECT oid FROM pg_class))`

// migrate runs eight statements on a node. After each, all clients write in the shape that their node has.
func (l *lab) migrate(r *rand.Rand, node string, clients *clients) {
	ctx := l.Context()
	conn, err := l.Mesh.Node(node).Connect(ctx)
	l.Must(err)
	defer func() { _ = conn.Close(ctx) }()
	var newest uint32
	var known []string
	l.Must(conn.QueryRow(ctx, `SELECT max(attrelid), array_agg(ROW(attrelid, attnum)::text) FROM pg_attribute`).Scan(&newest, &known))
	now, tables := l.schema(node), map[string]uint32{}
	for _, o := range now.Objects {
		if o.Kind == catalog.Table {
			tables[schema.QuoteTable(o.Table())] = o.ID.OID
		}
	}
	for ran := 0; ran < 8; {
		sql := draw(r, now)
		if sql == "" || unfit.MatchString(sql) {
			continue
		}
		if err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			var unfilled []string
			var remade bool
			if _, err := tx.Exec(ctx, sql); err != nil {
				return err
			}
			l.Must(tx.QueryRow(ctx, unfilledSQL, newest).Scan(&unfilled))
			l.Must(tx.QueryRow(ctx, remadeSQL, newest, tables).Scan(&remade))
			if remade || slices.ContainsFunc(unfilled, func(column string) bool { return !slices.Contains(known, column) }) {
				return errors.New("it needs a person, or rows of the old shape could get no value")
			}
			return nil
		}); err != nil {
			l.Must(conn.Ping(ctx))
			continue
		}
		l.Log(node, sql)
		clients.await()
		ran, now = ran+1, l.schema(node)
	}
}

// draw leaves alone the columns that clients write, except that it renames them.
func draw(r *rand.Rand, s *catalog.Snapshot) string {
	var written []*catalog.Object
	others := slices.DeleteFunc(slices.Clone(s.Objects), func(o *catalog.Object) bool {
		if o.Kind == catalog.Column && o.ID.Sub == 1 {
			written = append(written, o)
		}
		return o.Kind == catalog.Column && o.ID.Sub <= 2
	})
	if len(written) > 0 && r.IntN(50) == 0 {
		c := written[r.IntN(len(written))]
		return fmt.Sprintf("ALTER TABLE %s RENAME %s TO written%d", schema.QuoteTable(c.Table()), c.Name, r.IntN(3))
	}
	return withWritten(randomddl.Draw(r, s.With(others)))
}

// withWritten gives new tables the first column that clients need.
func withWritten(sql string) string { return strings.ReplaceAll(sql, " (id ", " (written int, id ") }

func (l *lab) schema(node string) *catalog.Snapshot {
	now, err := schemachange.Read(l.Context(), l.Servers[node], nil, nil)
	l.Must(err)
	return now
}

func (l *lab) tables(node string) (out []string) {
	for _, o := range l.schema(node).Objects {
		if o.Kind == catalog.Table && !o.Has(catalog.Partitioned) {
			out = append(out, schema.QuoteTable(o.Table()))
		}
	}
	return out
}

// dump is the output of pg_dump without what differs by design, and with grants in one order.
func (l *lab) dump(node string) []string {
	program := filepath.Join(l.Text(node, "SELECT setting FROM pg_config WHERE name = 'BINDIR'"), "pg_dump")
	out, err := exec.CommandContext(l.Context(), program, "-s", "--no-subscriptions", l.Mesh.Node(node).DSN()).Output()
	l.Must(err)
	grants := regexp.MustCompile(`(?m)^GRANT .*\n`).FindAllString(string(out), -1)
	slices.Sort(grants)
	return append(strings.Split(regexp.MustCompile(`(?m)^(--|\\|GRANT |    START WITH).*\n`).ReplaceAllString(string(out), ""), "\n"), grants...)
}
