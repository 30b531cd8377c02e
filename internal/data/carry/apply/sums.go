package apply

import (
	"hash/maphash"
	"strconv"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// A sum is a column with Spock's delta_apply. As in spock_handle_conflict_and_apply (src/spock_apply_heap.c), a change
// always adds to it, also if it loses its conflict. An INSERT that meets a row adds its whole value.
//
// A change that loses keeps the row's other values. Spock then keeps the row's commit timestamp too, which SQL cannot do.
// So the row looks like the origin's, and the origin's next change would replace the values that have won. Two things
// prevent that. The applier remembers the stamp of each row to which it has yielded. And a statement that finds a row
// which was written after the applier had looked lists it in a setting, which the statements behind it read. Neither
// outlasts the replay, so a row is saved before it first gets the origin's timestamp.

// listedSQL has the rows that statements have listed, by their rivals.id.
const listedSQL = "pg_catalog.concat(pg_catalog.current_setting('healer.newer_rows', true))"

// listedLimit bounds that list, to some 17,000 rows. One that drops out is left to the comparison.
const listedLimit = "262144"

// adds reports whether the change adds to column i of the stream. Without an old value an UPDATE sets it, as in Spock.
func (c *Change) adds(i int) bool {
	if !c.Table.Columns[i].DeltaApply || !c.writes(i) || c.New[i].Kind != wal.DatumText {
		return false
	}
	return c.Kind == wal.MsgInsert || c.Kind == wal.MsgUpdate && i < len(c.Old) && c.Old[i].Kind == wal.DatumText
}

// sums reports whether the change adds to a row with a key, whoever has written that.
func (c *Change) sums() bool {
	for i := range c.Table.Columns {
		if c.adds(i) {
			return !c.Table.Whole
		}
	}
	return false
}

// summing renders the parts of a statement that adds to sums.
type summing struct {
	// row is the parameter with the row's id, which is NULL if the change is known to lose. adds is that of an INSERT,
	// which is false if it has to replace the sums.
	row, adds string
}

// summing notes the parameters, which follow those of over.
func (s *Statement) summing() summing {
	s.sums = true
	n := s.permitAt() + 2
	return summing{row: "$" + strconv.Itoa(n) + "::text", adds: "$" + strconv.Itoa(n+1) + "::boolean"}
}

// wins is the condition that the change may replace the row's other values.
func (m summing) wins() string { return "pg_catalog.strpos(" + listedSQL + ", " + m.row + ") = 0" }

// orListed extends the condition for overwriting a row: where that is false, it lists the row, and is true.
func (m summing) orListed(over string) string {
	return "(" + over + " OR pg_catalog.set_config('healer.newer_rows', pg_catalog.right(pg_catalog.concat(" +
		listedSQL + ", " + m.row + "), " + listedLimit + "), false) IS NOT NULL)"
}

// orKept is the value of a column that is no sum.
func (m summing) orKept(column, value string) string {
	return "CASE WHEN " + m.wins() + " THEN " + value + " ELSE t." + schema.QuoteIdent(column) + " END"
}

// inserted is the value of a sum in the row that an INSERT has met.
func (m summing) inserted(column string) string {
	name := schema.QuoteIdent(column)
	return "CASE WHEN " + m.adds + " THEN t." + name + " OPERATOR(pg_catalog.+) EXCLUDED." + name +
		" ELSE " + m.orKept(column, "EXCLUDED."+name) + " END"
}

// counted completes a WITH clause whose query "done" writes the row. A change that has lost counts no row, like any
// other. The aggregate makes the server read the list after the write.
func (m summing) counted(with string) string {
	return with + " SELECT FROM done HAVING CASE WHEN pg_catalog.count(*) > 0 THEN " + m.wins() + " END"
}

// rivals remembers, for one replay, the rows with sums that have won against a change.
type rivals struct {
	seed maphash.Seed
	rows map[string]rival
}

// rival is such a row, as it was before the replay added to it.
type rival struct {
	stamp  keyset.Stamp
	dating conflict.Dating
	// added is set once the replay has added to it.
	added bool
	// undeleted is set if it has won against a DELETE. The origin's next INSERT begins a new sum, so it does not add.
	undeleted bool
}

func newRivals() *rivals { return &rivals{seed: maphash.MakeSeed(), rows: map[string]rival{}} }

// row names the row of a change, for all passes.
func (o *op) row() string { return o.Table.Tab.SQL() + o.key.ID() }

// id is the text by which a statement lists a row.
func (r *rivals) id(o *op) []byte {
	hash := maphash.String(r.seed, o.row())
	return append(strconv.AppendUint([]byte{'<'}, hash, 36), '>')
}

// restore gives a row the stamp that it had before the replay added to it, if a change may lose against that.
func (r *rivals) restore(o *op, row *conflict.Version) {
	if len(r.rows) == 0 {
		return
	}
	was, known := r.rows[o.row()]
	if known && row.Present && row.Stamp.At < was.stamp.At && o.At <= was.stamp.At {
		row.Stamp, row.Dating = was.stamp, was.dating
	}
}

// meet sets up a change in a table with sums for the row that it meets. It reports whether the change is the first to
// add to a version that has won.
func (r *rivals) meet(o *op, row conflict.Version, meeting conflict.Meeting) (first bool) {
	if o.leftOut || !o.Table.hasSums {
		return false
	}
	key := o.row()
	was := r.rows[key]
	// Only an INSERT that is repeated follows a row.
	if o.st.sums && o.Kind == wal.MsgInsert && (meeting == conflict.Follows || was.undeleted) {
		o.params[o.st.permitAt()+2] = []byte("false")
	}
	if meeting != conflict.Yields {
		return false
	}
	added := was.added && was.stamp == row.Stamp
	adds := o.st.sums && (o.Kind != wal.MsgInsert || !was.undeleted)
	r.rows[key] = rival{stamp: row.Stamp, dating: row.Dating, added: added || adds, undeleted: o.Kind == wal.MsgDelete}
	if !adds {
		o.leftOut = true // its statement may take the row for the origin's
		return false
	}
	o.params[o.st.permitAt()+1] = nil
	return !added
}

// onlyAddsTo reports whether a change differs from a row in nothing but sums, so that it loses no value by yielding.
func (o *op) onlyAddsTo(row gate.Saved) bool {
	sent := o.sent()
	for _, p := range o.st.Params {
		column := o.Table.Columns[p.At]
		name := []string{column.Name}
		if !column.DeltaApply && schema.Digest(sent.ValuesOf(name)) != schema.Digest(row.ValuesOf(name)) {
			return false
		}
	}
	return o.st.sums
}
