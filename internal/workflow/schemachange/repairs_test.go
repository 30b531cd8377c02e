package schemachange_test

import (
	"strings"
	"testing"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/mesh"
	"healer/planner"
	"healer/topology"
)

// repair does what healer verify --repair --source n2 does for a table. It knows nothing of agents.
func (l *lab) repair(table string) error { return l.repairFrom("n2", table) }

// repairFrom goes by evidence if it has no source.
func (l *lab) repairFrom(source, table string) error {
	l.Helper()
	all, err := mesh.New(l.Engine, l.Servers).Among(l.Context(), l.Mesh.Names()...)
	l.Must(err)
	spec := rowsync.Spec{Name: topology.TableName{Schema: "public", Name: table}, Nodes: l.Mesh.Names()}
	_, err = rowsync.Run(l.Context(), all, rowsync.Tables(spec), rowsync.Mode{
		Permit: l.Repairs.Begin(repairs.Purpose{Work: permit.Verify}), Options: rowsync.Options{Repair: true, Winner: rowsync.Source(source), Barrier: all.Barrier},
	})
	return err
}

func TestRepairsKeepOffAChangingTable(t *testing.T) {
	t.Parallel()
	c := conversions()[0]
	l := newLab(t, localpg.Options{Schema: []string{c.create(), `CREATE TABLE other (id int PRIMARY KEY)`}})
	refused := func(why string) {
		t.Helper()
		if err := l.repair(c.table); !permit.Withheld(err) || !strings.Contains(err.Error(), why) {
			t.Fatalf("got %v, want a refusal with %q", err, why)
		}
	}
	l.Exec("n1", strings.ReplaceAll(c.ddl, "@", c.table))
	refused("its column x is bigint on n1 and integer on n2")
	l.killedAfter(planner.StepSchema)
	refused("a migration has not finished synchronizing the values of a column on n2")

	l.Silently("n2", `INSERT INTO other VALUES (1)`)
	l.Must(l.repair("other"))
	l.all(`TABLE other`, "(1)")

	l.synced()
	l.Silently("n3", `DELETE FROM cents WHERE id = 4`)
	l.Must(l.repair(c.table))
	l.converted(c)
}

// A recorded rewrite gives all rows one stamp on all nodes. That must not pass for the last write of a row that was in conflict.
func TestConflictBeforeARecordedRewriteIsDecidedByItsWrites(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := crossed(t, false, crossing{table: "a", late: `SELECT`})
	l.Must(l.Mesh.Follow(l.Context(), "n2", "n3", false))
	l.Must(l.Mesh.Follow(l.Context(), "n3", "n2", false))
	l.held("n2", "n3")
	l.Exec("n2", `UPDATE a SET v = 'first' WHERE id = 1`)
	l.gets("n1", `SELECT FROM a WHERE v = 'first'`)
	l.Exec("n3", `UPDATE a SET v = 'last' WHERE id = 1`)
	l.Must(l.Mesh.Follow(l.Context(), "n2", "n3", true))
	l.Must(l.Mesh.Follow(l.Context(), "n3", "n2", true))
	l.CaughtUp()
	l.Exec("n1", `ALTER TABLE a ALTER x TYPE bigint USING x * 100`)
	l.CaughtUp()
	l.synced()
	l.Must(l.repairFrom("", "a"))
	l.all(`SELECT v, x FROM a WHERE id = 1`, "(last,100)")
}
