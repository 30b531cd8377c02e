package apply

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"healer/internal/data/server/wal"
	"healer/internal/sql/schema"
	"healer/topology"
)

// TestSQL checks the statement for each shape of change. "table" defines T's table, one
// column a line with its flags. "insert", "update" and "delete" say how each column is
// sent: t text, n NULL, u unchanged; after a slash the old row.
func TestSQL(t *testing.T) {
	var b *Table
	r := Rule{LostOrigins: []uint32{2, 7}}
	datadriven.RunTest(t, "testdata/sql", func(t *testing.T, d *datadriven.TestData) string {
		switch d.Cmd {
		case "table":
			tab := &schema.Table{HasReplicaIdentity: true, Name: topology.TableName{Schema: "public", Name: d.CmdArgs[0].Key}}
			tab.Partitioned = d.HasArg("partitioned")
			rel := &wal.Relation{Table: tab.Name}
			key := schema.UniqueIndex{}
			for line := range strings.Lines(d.Input) {
				f := strings.Fields(line)
				has := func(flag string) bool { return strings.Contains(strings.Join(f[1:], " "), flag) }
				tab.Columns = append(tab.Columns, schema.Column{Name: f[0], Type: "text", Generated: has("generated"), GeneratedAlways: has("always"), DeltaApply: has("sums")})
				rel.Columns = append(rel.Columns, wal.RelColumn{Name: f[0], Key: has("key")})
				if has("key") {
					key.Columns = append(key.Columns, schema.KeyColumn{Name: f[0], Type: "text", EqualityOperator: `OPERATOR("pg_catalog".=)`})
				}
			}
			tab.Keys = []schema.UniqueIndex{key}
			found, err := wal.Bind("n3", rel, tab)
			if err != nil {
				return err.Error()
			}
			b = NewTable(found)
			return "ok\n"
		case "greater":
			r.TieWinners = nil
			for i := range d.CmdArgs {
				r.TieWinners = append(r.TieWinners, uint32(i+10))
			}
			return fmt.Sprintln(r.TieWinners)
		case "insert", "update", "delete":
			row, old, moved := strings.Cut(d.CmdArgs[0].Key, "/")
			c := &Change{Kind: wal.MsgKind(strings.ToUpper(d.Cmd)[0]), Table: b, New: rowOf(row), Old: rowOf(old), Moved: moved}
			st := c.Build(r)
			return fmt.Sprintf("%s\nparameters: %v stamped: %v\nshape: %s\n", st.sql, st.Params, st.stamped, c.Shape(nil))
		default:
			d.Fatalf(t, "unknown command %s", d.Cmd)
			return ""
		}
	})
}

func rowOf(kinds string) wal.Tuple {
	var out wal.Tuple
	for i := range len(kinds) {
		out = append(out, wal.Datum{Kind: wal.DatumKind(kinds[i])})
	}
	return out
}
