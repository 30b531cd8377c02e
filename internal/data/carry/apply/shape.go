package apply

import (
	"strconv"
	"strings"

	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

const (
	// maxShapes limits the shapes (combinations of a kind of change and its written columns) of a pass; changes of further
	// shapes are applied row by row. With many more, planning each call and finding the branch cost what a program saves.
	maxShapes = 48
	// maxVariables limits the total number of variables that the loop assigns, and maxColumns the number for one shape. Shapes
	// beyond these limits read their values from the array.
	maxVariables = 48
	maxColumns   = 16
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
}

// shapes are those that have appeared in the gap so far.
type shapes struct {
	all []*shape
	// variables is how many they have together.
	variables int
}

// canRun reports whether a change is simple enough for a program. The answer is the same
// for all changes of a shape.
func (c *Change) canRun() bool {
	if c.Raw == nil || c.Moved || c.Table.Whole || len(c.Table.Key) == 0 || schema.Temporal(c.Table.Key) {
		return false
	}
	if c.Kind != wal.MsgInsert && c.Table.hasSums { // the row's commit timestamp may be too old; see sums.go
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
			if col.GeneratedAlways {
				return false
			}
			set = true
		}
	}
	return set
}

// add returns a new shape, for changes of the same kind, table and written columns as c.
func (known *shapes) add(c *Change) *shape {
	like := &Change{Kind: c.Kind, Table: c.Table, New: make(wal.Tuple, len(c.New))}
	for i, d := range c.New {
		like.New[i].Kind = d.Kind
	}
	s := &shape{id: len(known.all) + 1, kind: c.Kind, b: c.Table, change: like}
	like.programSQL("", func(old bool, i int, typ string) string {
		s.params, s.types = append(s.params, Param{Old: old, At: i}), append(s.types, typ)
		return ""
	})
	if n := len(s.params); n <= maxColumns && known.variables+n <= maxVariables {
		s.inline = true
		known.variables += n
	}
	s.copies = s.kind == wal.MsgInsert && c.Table.Tab.Bulk.Copy && len(s.params) > 0
	known.all = append(known.all, s)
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
