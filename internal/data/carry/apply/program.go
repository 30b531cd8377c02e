package apply

import (
	"fmt"
	"strconv"
	"strings"

	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// A program is a generated DO block that applies many transactions in one call. The server spends more time on a statement's
// protocol messages than on the row that it writes. So the row changes of a batch are sent as arrays of operation codes and
// values, and the block applies them in order, with a COMMIT after each transaction. A run of similar changes becomes one
// statement. The arrays are passed in session settings, because a DO block has no parameters.
//
// PL/pgSQL prepares each expression again in every transaction, which for a one-row transaction costs as much as the
// row. So the block has as few expressions as possible: the loop's query, which is prepared once per call, assigns the
// variables and casts the values.
//
// The query reads the arrays with unnest, because each subscript would scan the array from its beginning.
//
// A temporary procedure would be prepared only once. But the server drops it when the session ends, and that transaction would
// be the newest under the replication origin without being one of the origin node's; see progress.go.
//
// A program applies only changes that need no decision: new rows, and changes to rows that are older than they.
// Anything else raises an error that aborts the transaction. The transaction is then applied again row by row, which
// decides and counts conflicts.

const (
	// maxShapes limits the shapes (combinations of a kind of change and its written columns) of a program; changes of further
	// shapes are applied row by row.
	maxShapes = 48
	// maxVariables limits the total number of variables that the loop assigns, and maxColumns the number for one shape. Shapes
	// beyond these limits read their values from the array.
	maxVariables = 48
	maxColumns   = 16
)

// form says how a run of similar changes relates to its transaction.
type form int

const (
	// solo is a transaction's only change, single is one change among others, and many is a run of several changes.
	solo form = iota
	single
	many
	forms
)

// shape is one kind of change with one set of written columns, as a program applies it.
type shape struct {
	id     int
	kind   wal.MsgKind
	b      *Table
	change *Change // a sample that determines the statement; it has no values
	params []Param
	types  []string
	// inline is set if the shape has its own variables.
	inline bool
	// copies is set if rows of this shape can be written by COPY.
	copies bool
	// codes has the operation code of the shape's arm for each form; 0 if there is none yet.
	codes [forms]int
}

// arm is the branch of the program that handles one operation code.
type arm struct {
	shape *shape
	form  form
}

// program is the DO block. It gains arms as new shapes appear in the gap.
type program struct {
	shapes []*shape
	// arms are indexed by their code; the first ends a transaction.
	arms      []arm
	variables int
	// columns is the number of arrays needed for the values of single changes.
	columns int
	// text caches the rendered block. Adding an arm clears it.
	text string
}

func newProgram() *program { return &program{arms: []arm{{}}} }

// code returns the operation code for a run of similar changes.
func (p *program) code(s *shape, f form) int {
	if s.codes[f] == 0 {
		s.codes[f] = len(p.arms)
		p.arms = append(p.arms, arm{shape: s, form: f})
		p.text = ""
	}
	return s.codes[f]
}

// canRun reports whether a change is simple enough for a program. The answer is the same
// for all changes of a shape.
func (c *Change) canRun() bool {
	if c.Raw == nil || c.Moved || c.Table.Whole || len(c.Table.Key) == 0 || schema.Temporal(c.Table.Key) {
		return false
	}
	switch c.Kind {
	case wal.MsgInsert, wal.MsgDelete:
		return true
	case wal.MsgUpdate:
	default:
		return false
	}
	set := false
	for i, col := range c.Table.Columns {
		if c.writes(i) && !c.Table.IsKey(i) {
			if col.GeneratedAlways || c.adds(i) {
				return false
			}
			set = true
		}
	}
	return set
}

// add teaches the program to apply changes of the same kind, table and written columns as c, and returns that new shape.
func (p *program) add(c *Change) *shape {
	like := &Change{Kind: c.Kind, Table: c.Table, New: make(wal.Tuple, len(c.New))}
	for i, d := range c.New {
		like.New[i].Kind = d.Kind
	}
	s := &shape{id: len(p.shapes) + 1, kind: c.Kind, b: c.Table, change: like}
	like.programSQL("", func(old bool, i int, typ string) string {
		s.params, s.types = append(s.params, Param{Old: old, At: i}), append(s.types, typ)
		return ""
	})
	if n := len(s.params); n <= maxColumns && p.variables+n <= maxVariables {
		s.inline = true
		p.variables += n
		p.columns = max(p.columns, n)
	}
	s.copies = s.kind == wal.MsgInsert && c.Table.Tab.Bulk.Copy && len(s.params) > 0
	p.shapes = append(p.shapes, s)
	return s
}

// olderSQL is the condition under which a program overwrites the row t. It implies Rule.later, and leaves to that the
// rare cases that depend on the row's writer, because reading its replication origin costs several times as much.
const olderSQL = "(" + db.StoredAt + " < healer_at) IS NOT FALSE"

// programSQL renders the statement for a change. value renders each value, and is always called in the same order. from is an
// additional FROM item, or empty.
func (c *Change) programSQL(from string, value func(old bool, i int, typ string) string) string {
	var names, values, sets []string
	overriding := ""
	for i, col := range c.Table.Columns {
		if c.Kind == wal.MsgDelete || !c.writes(i) || (c.Kind == wal.MsgUpdate && c.Table.IsKey(i)) {
			continue
		}
		v := value(false, i, col.Type)
		names, values = append(names, schema.QuoteIdent(col.Name)), append(values, v)
		sets = append(sets, schema.QuoteIdent(col.Name)+" = "+v)
		if col.GeneratedAlways {
			overriding = " OVERRIDING SYSTEM VALUE"
		}
	}
	if c.Kind == wal.MsgInsert {
		sql := "INSERT INTO " + c.Table.Tab.SQL() + " (" + strings.Join(names, ", ") + ")" + overriding
		if from == "" {
			return sql + " VALUES (" + strings.Join(values, ", ") + ")"
		}
		return sql + " SELECT " + strings.Join(values, ", ") + " FROM " + from
	}
	where := make([]string, 0, len(c.Table.Key)+1)
	for i, k := range c.Table.Key {
		where = append(where, "t."+schema.QuoteIdent(k.Name)+" "+k.EqualityOperator+" "+value(c.Kind == wal.MsgDelete, c.Table.KeyAt[i], k.Type))
	}
	where = append(where, olderSQL)
	if c.Kind == wal.MsgDelete {
		if from != "" {
			from = " USING " + from
		}
		return "DELETE FROM " + c.Table.Tab.Only() + " AS t" + from + " WHERE " + strings.Join(where, " AND ")
	}
	if from != "" {
		from = " FROM " + from
	}
	return "UPDATE " + c.Table.Tab.Only() + " AS t SET " + strings.Join(sets, ", ") + from + " WHERE " + strings.Join(where, " AND ")
}

// variable returns the name of the loop variable for a value; plain reports whether the variable has the value's own type.
// Other variables are text and are cast where they are used: a domain type may reject NULL, which a variable holds while the
// loop handles other shapes.
func (s *shape) variable(i int) (name string, plain bool) {
	return "healer_" + strconv.Itoa(s.id) + "_" + strconv.Itoa(i), !strings.Contains(s.types[i], ".")
}

// seriesSQL is a FROM item with the index of the first value of each change in a run, given the values per change.
//
// The planner expects 1000 rows of a series. It would join them to a table of up to some 30,000 rows by reading all of
// it, also for a run of two. The LIMIT divides its estimate by 10, and the condition, which is always true, by 200.
// So it looks up each row by its key. Settings against other joins would also affect the DDL that the session runs.
const seriesSQL = "(SELECT i FROM (SELECT pg_catalog.generate_series(healer_p, 2147483647, %d) LIMIT healer_c) s(i) " +
	"WHERE nullif(i, i) IS NULL) AS healer_k"

// sql renders the statement with which this branch of the DO block applies its changes.
func (a arm) sql() string {
	s, i := a.shape, -1
	element := func(at string) string {
		return "(healer_v[" + at + " + " + strconv.Itoa(i) + "])::" + s.types[i]
	}
	if a.form == many {
		from := fmt.Sprintf(seriesSQL, len(s.params))
		return s.change.programSQL(from, func(bool, int, string) string { i++; return element("healer_k.i") })
	}
	return s.change.programSQL("", func(bool, int, string) string {
		i++
		if !s.inline {
			return element("healer_p")
		}
		name, plain := s.variable(i)
		if plain {
			return name
		}
		return "(" + name + ")::" + s.types[i]
	})
}

const (
	endSQL = "healer_ok := pg_catalog.pg_replication_origin_xact_setup(healer_lsn, healer_at) IS NULL; COMMIT; "
	// rowChanged makes the transaction fail, so that it is applied row by row.
	rowChanged = " THEN RAISE EXCEPTION 'a row is not as it was: the transaction is applied row by row'; END IF; "
)

// body renders what the program does for an operation code.
func (a arm) body() string {
	if a.shape == nil {
		return endSQL
	}
	sql := a.sql() + "; "
	switch {
	case a.shape.kind == wal.MsgInsert:
	case a.form == many:
		sql += "GET DIAGNOSTICS healer_n = ROW_COUNT; IF healer_n <> healer_c" + rowChanged
	default:
		sql += "IF NOT FOUND" + rowChanged
	}
	if a.form == solo {
		sql += endSQL
	}
	return sql
}

// branch renders a binary search for the arm, because every comparison is another expression to prepare.
func branch(b *strings.Builder, arms []arm, first int) {
	if len(arms) == 1 {
		b.WriteString(arms[0].body())
		return
	}
	half := len(arms) / 2
	b.WriteString("IF healer_o >= " + strconv.Itoa(first+half) + " THEN ")
	branch(b, arms[half:], first+half)
	b.WriteString("ELSE ")
	branch(b, arms[:half], first)
	b.WriteString("END IF; ")
}

// render returns the block, whose arrays are in settings of the session.
func (p *program) render() string {
	if p.text != "" {
		return p.text
	}
	declare, into, query := &strings.Builder{}, &strings.Builder{}, &strings.Builder{}
	columns := ""
	for i := range p.columns {
		n := strconv.Itoa(i)
		columns += ", pg_catalog.unnest(pg_catalog.current_setting('healer.c" + n + "')::text[]) AS c" + n
	}
	for _, s := range p.shapes {
		codes := make([]string, 0, forms)
		for _, f := range []form{solo, single} {
			if s.codes[f] > 0 {
				codes = append(codes, strconv.Itoa(s.codes[f]))
			}
		}
		if !s.inline || len(codes) == 0 {
			continue
		}
		for i, typ := range s.types {
			name, plain := s.variable(i)
			if !plain {
				typ = "text"
			}
			declare.WriteString(name + " " + typ + "; ")
			into.WriteString(", " + name)
			query.WriteString(", CASE WHEN u.o IN (" + strings.Join(codes, ", ") + ") THEN (u.c" + strconv.Itoa(i) + ")::" + typ + " END")
		}
	}
	b := &strings.Builder{}
	b.WriteString(`DECLARE healer_v text[] := pg_catalog.current_setting('healer.values');
healer_o int; healer_p int; healer_c int; healer_lsn pg_lsn; healer_at timestamptz; healer_n bigint; healer_ok boolean; `)
	b.WriteString(declare.String())
	b.WriteString("\nBEGIN FOR healer_o, healer_p, healer_c, healer_lsn, healer_at" + into.String() + " IN\n" +
		"SELECT u.o, u.p, u.c, u.l, '2000-01-01 00:00:00+00'::timestamptz + u.a * '1 microsecond'::interval" + query.String())
	b.WriteString(`
FROM (SELECT pg_catalog.unnest(pg_catalog.current_setting('healer.ops')::int[]) AS o,
 pg_catalog.unnest(pg_catalog.current_setting('healer.starts')::int[]) AS p,
 pg_catalog.unnest(pg_catalog.current_setting('healer.counts')::int[]) AS c,
 pg_catalog.unnest(pg_catalog.current_setting('healer.lsns')::pg_lsn[]) AS l,
 pg_catalog.unnest(pg_catalog.current_setting('healer.ats')::bigint[]) AS a` + columns + `) AS u
LOOP `)
	branch(b, p.arms, 0)
	b.WriteString("END LOOP; END")
	p.text = "DO " + db.QuoteLiteral(b.String())
	return p.text
}

// loadSQL stores the program's arrays in session settings. IS NULL keeps set_config from sending them back.
func (p *program) loadSQL() string {
	names := []string{"ops", "starts", "counts", "lsns", "ats", "values"}
	for i := range p.columns {
		names = append(names, "c"+strconv.Itoa(i))
	}
	for i, name := range names {
		names[i] = "pg_catalog.set_config('healer." + name + "', $" + strconv.Itoa(i+1) + ", false) IS NULL"
	}
	return "SELECT " + strings.Join(names, ", ")
}
