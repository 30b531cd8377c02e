package apply

import (
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/integrity"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// Change is a row change to apply.
type Change struct {
	Kind  wal.MsgKind
	Table *Table
	// Old is the row to look up, New the row as it is afterwards.
	Old, New wal.Tuple
	// Moved is set when an UPDATE changes the row's key, and so carries the old row.
	Moved bool
	// Shared is set if the origin has received another node's change to the row since it inserted the row. The key then
	// names the same row on all nodes, even if it was set aside.
	Shared bool
	// step is the statement of a TRUNCATE that this change represents; see truncate.go.
	step truncateStep
	// Raw is the undecoded message, from which the change can be decoded again; nil if there is none.
	Raw []byte
}

// Table is a table on the target, with the statements that change it.
type Table struct {
	*wal.Binding
	// statements caches prepared statements: those for changes by their shape (the kind of change and the written columns), and
	// those for checks by their SQL.
	statements map[string]*Statement
	// shapes caches the shapes of the generated DO block, with nil for those that it cannot apply; see program.go.
	shapes map[string]*shape
	// anyOrder is set when the key is the only unique constraint, so that changes to different rows can be applied in
	// any order; see runs.go.
	anyOrder bool
	// hasSums is set if it has columns with delta_apply; see sums.go.
	hasSums bool
	// guard checks foreign keys. It is nil until it is first needed; see parents.go.
	guard *integrity.Guard
}

// NewTable returns the table for the changes of a relation.
func NewTable(b *wal.Binding) *Table {
	return &Table{
		Binding: b, statements: map[string]*Statement{}, shapes: map[string]*shape{}, anyOrder: b.Tab.Bulk.AnyOrder,
		hasSums: len(b.Tab.Deltas()) > 0,
	}
}

// Key returns the row's key before the change; nil when there is none.
func (c *Change) Key() keyset.Key {
	row := c.Old
	switch {
	case c.Kind == wal.MsgTruncate:
		return nil
	case c.Kind == wal.MsgInsert || c.Old == nil:
		row = c.New
	}
	key, _ := c.Table.KeyOf(row)
	return key
}

// MovedTo returns the key after an UPDATE; values that were not sent are unchanged.
func (c *Change) MovedTo() (keyset.Key, bool) { return c.Table.KeyOf(c.After()) }

// After returns the row after the change, with enough values filled in to extract its key.
func (c *Change) After() wal.Tuple {
	if !c.Table.Whole || c.Old == nil {
		return c.New
	}
	row := slices.Clone(c.New)
	for i := range row {
		if row[i].Kind == wal.DatumUnchanged && i < len(c.Old) {
			row[i] = c.Old[i]
		}
	}
	return row
}

// Statement is the prepared statement for one shape, that is, one kind of change with one set of written columns.
type Statement struct {
	sql string
	// Params are the values that it takes from the change.
	Params []Param
	// Up to two more parameters follow. If stamped is set: the commit timestamp on the origin. Then, if guarded is set: the
	// xmin of a row version that may be overwritten regardless of conflicts, or NULL.
	stamped, guarded bool
	// sums is set if it adds to sums, and then takes the parameters of summing after those; see sums.go.
	sums bool
	// desc is nil until the statement is prepared in the session.
	desc *pgconn.StatementDescription
}

// Param refers to the value at position At in the new row or, if Old is set, in the old row.
type Param struct {
	Old bool
	At  int
}

// Shape builds in buf the cache key of the statement that a change needs. It encodes the kind of change, whether the key may
// change, and which columns are written.
func (c *Change) Shape(buf []byte) []byte {
	buf = append(buf[:0], byte(c.Kind))
	if c.Moved {
		buf = append(buf, '!')
	}
	if c.renumbers() {
		buf = append(buf, '#')
	}
	if c.Kind == wal.MsgTruncate {
		return append(buf, byte(c.step))
	}
	if c.Table.Whole && c.Kind != wal.MsgInsert {
		// A comparison with NULL needs another statement.
		for _, at := range c.Table.KeyAt {
			buf = append(buf, byte(c.Old[at].Kind))
		}
	}
	if c.Kind == wal.MsgDelete {
		return buf
	}
	for i := range c.Table.Columns {
		switch {
		case c.adds(i):
			buf = append(buf, '+')
		case c.writes(i):
			buf = append(buf, '1')
		default:
			buf = append(buf, '0')
		}
	}
	return buf
}

// writes reports whether the statement sets the stream's column i.
func (c *Change) writes(i int) bool {
	return i < len(c.New) && c.New[i].Kind != wal.DatumUnchanged && !c.Table.Columns[i].Generated
}

// Build renders the statement of a change; its text is empty when the table has
// no column that could be written.
func (c *Change) Build(r Rule) *Statement {
	switch c.Kind {
	case wal.MsgInsert:
		if schema.Temporal(c.Table.Key) {
			return c.insertTemporal(r)
		}
		return c.insert(r)
	case wal.MsgUpdate:
		return c.update(r)
	case wal.MsgTruncate:
		return c.truncate(r)
	default:
		return c.delete(r)
	}
}

func (s *Statement) param(old bool, at int) string {
	s.Params = append(s.Params, Param{Old: old, At: at})
	return "$" + strconv.Itoa(len(s.Params))
}

// permitAt is the index of the parameter with the xmin, if the statement is guarded.
func (s *Statement) permitAt() int {
	if s.stamped {
		return len(s.Params) + 1
	}
	return len(s.Params)
}

// over returns the condition under which the change may overwrite the existing row, and notes the parameters that it needs.
func (s *Statement) over(kind wal.MsgKind, r Rule) string {
	n, plain := len(s.Params)+1, r.byOrigin()
	s.guarded, s.stamped = true, kind != wal.MsgInsert
	if s.stamped {
		n, plain = n+1, r.later(n)
	}
	xmin := "$" + strconv.Itoa(n) + "::xid"
	condition := "(" + plain + " OR t.xmin = " + xmin + ")"
	if r.refereed && kind == wal.MsgInsert {
		condition = orFailUndecided(condition, xmin)
	}
	return r.orStop(condition)
}

// conditions joins conditions with AND, and prefixes a keyword.
func conditions(word, first string, more ...string) string {
	return word + strings.Join(append([]string{first}, more...), " AND ")
}

// insert overwrites an existing row if the rule allows it.
func (c *Change) insert(r Rule) *Statement {
	s := &Statement{}
	var names, values, guards []string
	var updated []int
	overriding := ""
	for i, col := range c.Table.Columns {
		if !c.writes(i) {
			continue
		}
		q := schema.QuoteIdent(col.Name)
		names = append(names, q)
		values = append(values, s.param(false, i))
		switch {
		case !col.GeneratedAlways:
			updated = append(updated, i)
		case !c.Table.IsKey(i):
			guards = append(guards, identityGuard(col.Name, "EXCLUDED."+q))
		}
		if col.GeneratedAlways {
			overriding = " OVERRIDING SYSTEM VALUE"
		}
	}
	keys := make([]string, len(c.Table.Key))
	for i, k := range c.Table.Key {
		keys[i] = schema.QuoteIdent(k.Name)
	}
	// If an identity column is the only column, an existing row is the same row.
	action := "NOTHING"
	// Without a replica identity, PostgreSQL refuses to update a table that publishes updates. The existing row is kept, and
	// Verify compares it later.
	if len(updated) > 0 && c.Table.Tab.HasReplicaIdentity {
		action = conditions("", c.overwrite(s, r, updated), guards...)
	}
	s.sql = "INSERT INTO " + c.Table.Tab.SQL() + " AS t (" + strings.Join(names, ", ") + ")" + overriding +
		" VALUES (" + strings.Join(values, ", ") + ")"
	if len(names) == 0 {
		s.sql = "INSERT INTO " + c.Table.Tab.SQL() + " DEFAULT VALUES"
	}
	if c.Table.Whole {
		s.guarded = false // equal rows may exist several times
		return s
	}
	s.sql += " ON CONFLICT (" + strings.Join(keys, ", ") + ") DO " + action
	if s.sums {
		s.sql = s.summing().counted("WITH done AS (" + s.sql + " RETURNING 1)")
	}
	return s
}

// overwrite renders what an INSERT does to these columns of an existing row.
func (c *Change) overwrite(s *Statement, r Rule, columns []int) string {
	over := s.over(c.Kind, r)
	sets := make([]string, len(columns))
	for at, i := range columns {
		name := c.Table.Columns[i].Name
		value := "EXCLUDED." + schema.QuoteIdent(name)
		switch {
		case c.sums() && c.adds(i):
			value = s.summing().inserted(name)
		case c.sums():
			value = s.summing().orKept(name, value)
		}
		sets[at] = schema.QuoteIdent(name) + " = " + value
	}
	if s.sums {
		over = s.summing().orListed(over)
	}
	return "UPDATE SET " + strings.Join(sets, ", ") + " WHERE " + over
}

// update sets every column that was sent. Key columns are set only if they may have changed. Under the policy Stop, it raises an error
// if it finds no row.
func (c *Change) update(r Rule) *Statement {
	s := &Statement{}
	values, numbered := c.newValues(s)
	if c.set(values) == "" && !numbered {
		return s
	}
	where := s.target(c, r)
	for i, col := range c.Table.Columns {
		if value, written := values[col.Name]; written && s.sums && !c.adds(i) {
			values[col.Name] = s.summing().orKept(col.Name, value)
		}
	}
	update := c.set(values)
	s.sql = update + " WHERE " + where
	with := "WITH done AS (" + s.sql + " RETURNING 1)"
	if numbered {
		with = c.orRenumber(update, where, values)
		s.sql = with + " SELECT FROM done"
	}
	if s.sums {
		s.sql = s.summing().counted(with)
	}
	if r.resolution == conflict.Stop {
		s.sql = with + " SELECT CASE WHEN count(*) = 0 THEN (" +
			db.QuoteLiteral(stopMark+absentMark+" ") + " || count(*)::text)::boolean END FROM done"
	}
	return s
}

// newValues returns an expression for each column that an UPDATE may change, and whether one of them is GENERATED ALWAYS AS IDENTITY.
func (c *Change) newValues(s *Statement) (values map[string]string, numbered bool) {
	values = map[string]string{}
	for i, col := range c.Table.Columns {
		sameKey := !c.Table.Whole && c.Table.IsKey(i) && (!c.Moved || col.GeneratedAlways && !c.renumbers())
		if !c.writes(i) || sameKey {
			continue
		}
		value := s.param(false, i)
		switch {
		case col.GeneratedAlways:
			value += "::" + col.Type
			numbered = true
		case c.adds(i):
			value = "t." + schema.QuoteIdent(col.Name) + " OPERATOR(pg_catalog.+) (" + value + "::" + col.Type +
				" OPERATOR(pg_catalog.-) " + s.param(true, i) + "::" + col.Type + ")"
		}
		values[col.Name] = value
	}
	return values, numbered
}

// set renders an UPDATE up to its WHERE clause; empty if the table has no column that it could set.
func (c *Change) set(values map[string]string) string {
	var sets []string
	for _, col := range c.Table.Columns {
		if value, written := values[col.Name]; written && !col.GeneratedAlways {
			sets = append(sets, schema.QuoteIdent(col.Name)+" = "+value)
		}
	}
	if len(sets) == 0 {
		// There is no column to set, but the row must still get the origin's commit timestamp, against which
		// later writes are compared.
		name, ok := c.Table.Tab.Writable()
		if !ok {
			return ""
		}
		sets = append(sets, schema.QuoteIdent(name)+" = t."+schema.QuoteIdent(name))
	}
	return "UPDATE " + c.Table.Tab.Only() + " AS t SET " + strings.Join(sets, ", ")
}

func (c *Change) delete(r Rule) *Statement {
	s := &Statement{}
	s.sql = "DELETE FROM " + c.Table.Tab.Only() + " AS t WHERE " + s.target(c, r)
	return s
}

// target renders the condition of an UPDATE or DELETE.
func (s *Statement) target(c *Change, r Rule) string {
	where := strings.Join(c.where(s), " AND ")
	if c.Table.Whole { // without a key, a row that another node has changed no longer matches anyway
		return where
	}
	over := s.over(c.Kind, r)
	if c.sums() {
		over = s.summing().orListed(over)
	}
	return where + " AND " + over
}

// where renders the search for the row by its key, taken from the old row if there is
// one.
func (c *Change) where(s *Statement) []string {
	if c.Table.Whole {
		return []string{c.wholeRow(s)}
	}
	old := c.Kind == wal.MsgDelete || c.Moved
	out := make([]string, 0, len(c.Table.Key)+1)
	for i, k := range c.Table.Key {
		out = append(out, "t."+schema.QuoteIdent(k.Name)+" "+k.EqualityOperator+" "+s.param(old, c.Table.KeyAt[i])+"::"+k.Type)
	}
	return out
}

// identityMark begins the text by which the error of an identityGuard is recognized.
const identityMark = "identity column "

// identityGuard makes an INSERT fail, by an invalid cast, if the row that it would overwrite has another value in a GENERATED ALWAYS
// identity column. No UPDATE can set that.
func identityGuard(name, value string) string {
	col := "t." + schema.QuoteIdent(name)
	return "CASE WHEN " + col + " IS NOT DISTINCT FROM " + value +
		" THEN true ELSE (" + db.QuoteLiteral(identityMark+name+" was changed from ") +
		" || " + col + "::text)::boolean END"
}
