package merge

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// rowID names a row by its table and the ID of its key.
type rowID struct {
	table topology.TableName
	key   string
}

func idOf(table topology.TableName, key keyset.Key) rowID { return rowID{table, key.ID()} }

func (a rowID) compare(b rowID) int {
	return cmp.Or(strings.Compare(a.table.Schema, b.table.Schema), strings.Compare(a.table.Name, b.table.Name), compareKeys(a.key, b.key))
}

// compareKeys orders the IDs of keys. For whole numbers that is the order of an index, in which they are looked up fastest.
func compareKeys(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), strings.Compare(a, b)) }

// neither is the winning side of a row that is deleted on both sides.
const neither = conflict.Survivors + 1

// row is the planned outcome for one row.
type row struct {
	conflict.Changes
	// has is set for each side on which it exists. equal is set if it is the same on both.
	has   [2]bool
	equal bool
	// winner is the side that all nodes follow, whether it has the row or not. chosen is set if that results from an
	// operator's choice.
	winner conflict.Side
	chosen bool
	reason conflict.Reason
	// survivor names a survivor that has that side's version, or lacks the row as that side does; empty if any survivor will do.
	survivor string
	// overwritten is set if no survivor has their side's version any more, so that it cannot be chosen.
	overwritten bool
}

// choose makes a side win, and reports whether that changed anything.
func (r *row) choose(side conflict.Side) (changed bool) {
	if r.winner == neither || r.overwritten {
		return false
	}
	changed = r.winner != side || !r.chosen
	r.winner, r.chosen = side, true
	return changed
}

// remains reports whether the row exists after reconciling.
func (r *row) remains() bool { return r.winner != neither && r.has[r.winner] }

// keeps reports whether reconciling leaves a side's version unchanged.
func (r *row) keeps(side conflict.Side) bool {
	return r.winner == side || r.equal && r.winner != neither
}

// contested reports whether both sides have changed the row.
func (r *row) contested() bool { return r.By[conflict.Returned] && r.By[conflict.Survivors] }

// rowsByTable collects keys of rows.
type rowsByTable map[topology.TableName][]*rowsOfTable

// rowsOfTable are rows of a table, by a key with these columns.
type rowsOfTable struct {
	columns []string
	keys    map[string]keyset.Key
}

func (all *rowsByTable) add(table topology.TableName, columns []string, keys []keyset.Key) {
	if *all == nil {
		*all = rowsByTable{}
	}
	sets := (*all)[table]
	i := slices.IndexFunc(sets, func(r *rowsOfTable) bool { return slices.Equal(r.columns, columns) })
	if i < 0 {
		i, sets = len(sets), append(sets, &rowsOfTable{columns: columns, keys: map[string]keyset.Key{}})
		(*all)[table] = sets
	}
	for _, k := range keys {
		sets[i].keys[k.ID()] = k
	}
}

// choose restricts the specs to these rows, except for the tables in whole.
func (all rowsByTable) choose(specs []rowsync.Spec, whole map[topology.TableName]bool) (out []rowsync.Spec) {
	for _, s := range specs {
		if whole[s.Name] {
			out = append(out, s)
			continue
		}
		for _, rows := range all[s.Name] {
			s.KeyColumns, s.Keys = rows.columns, make([]keyset.Key, 0, len(rows.keys))
			for _, id := range slices.SortedFunc(maps.Keys(rows.keys), compareKeys) {
				s.Keys = append(s.Keys, rows.keys[id])
			}
			out = append(out, s)
		}
	}
	return out
}
