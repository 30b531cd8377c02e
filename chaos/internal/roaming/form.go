package roaming

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
)

// The changes that releases make. They may come in any order.
const (
	convert      = "convert"
	renameColumn = "rename column"
	renameTable  = "rename table"
	dropColumn   = "drop column"
	constrain    = "constrain"
	fill         = "add, fill, set not null"
)

// changesSQL is an expression for the changes that a table has had, according to the migration tool's history.
func changesSQL(table string) string {
	return `array(select change from roaming.release where '` + table + `' = any(tables) order by 1)`
}

// form is a table as a node has it at one moment.
type form struct {
	// table is its first name.
	table   string
	changes []string
}

func readForm(ctx context.Context, conn *pgx.Conn, table string) (form, error) {
	f := form{table: table}
	err := conn.QueryRow(ctx, `select `+changesSQL(table)).Scan(&f.changes)
	return f, err
}

// confirm fails a batch whose statements have met another form than the one that they were written for.
// The batch has locked the table by then.
func (f form) confirm(b *pgx.Batch) {
	b.Queue(`select ` + changesSQL(f.table)).QueryRow(func(row pgx.Row) error {
		var now []string
		if err := row.Scan(&now); err != nil || slices.Equal(now, f.changes) {
			return err
		}
		return fmt.Errorf("a release has changed %s meanwhile", f.table)
	})
}

func (f form) choose(change, before, after string) string {
	if slices.Contains(f.changes, change) {
		return after
	}
	return before
}

func (f form) name() string  { return f.choose(renameTable, f.table, f.table+"_2") }
func (f form) value() string { return f.choose(renameColumn, "value", "amount") }
func (f form) unit() string  { return f.choose(convert, "1", "100") }

// migration returns the statements of a further change.
func (f form) migration(change string) []string {
	alter := "alter table " + f.name()
	return map[string][]string{
		convert:      {alter + " alter " + f.value() + " type bigint using " + f.value() + " * 100"},
		renameColumn: {alter + " rename value to amount"},
		renameTable:  {alter + " rename to " + f.table[len("roaming."):] + "_2"},
		dropColumn:   {alter + " drop note"},
		constrain:    {"create unique index on " + f.name() + " (client, id, number)", alter + " add check (id >= 0)"},
		fill: {
			alter + " add revision int",
			"update " + f.name() + " set revision = number",
			alter + " alter revision set not null",
		},
	}[change]
}

// rowsSQL is an expression for the rows of client $1, as they would be without any release. So a value that was not
// converted or filled exactly once is a wrong one.
func (f form) rowsSQL() string {
	return fmt.Sprintf(`(select json_agg(r order by id, number)
		from (select id, %s::float8 / %s as value, %s as number from %s where client = $1) r)`,
		f.value(), f.unit(), f.choose(fill, "number", "revision"), f.name())
}

// whereSQL finds row $2 of client $1. Statements that leave a row have the amount in $3 and the write's number in $4.
const whereSQL = ` where client = $1 and id = $2`

func (f form) insertSQL() string {
	columns := "client, id, " + f.value() + ", number" + f.choose(dropColumn, ", note", "") + f.choose(fill, "", ", revision")
	values := "$1, $2, $3 * " + f.unit() + ", $4" + f.choose(dropColumn, ", $4", "") + f.choose(fill, "", ", $4")
	if f.table != keyless {
		columns += ", mail"
		values += ", concat($1::int, '@', $2::int)"
	}
	return fmt.Sprintf(`insert into %s (%s) values (%s)`, f.name(), columns, values)
}

func (f form) updateSQL() string {
	rest := f.choose(dropColumn, ", note = $4", "") + f.choose(fill, "", ", revision = $4")
	return fmt.Sprintf(`update %s set %s = %[2]s + $3 * %s, number = $4`, f.name(), f.value(), f.unit()) + rest + whereSQL
}
