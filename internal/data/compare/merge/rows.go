package merge

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/keyset"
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

// neither stands for a row that goes on both sides.
const neither = conflict.Survivors + 1

// row is what the merge would make of a row.
type row struct {
	conflict.Changes
	// has is set for each side on which it exists. equal is set if it is the same on both.
	has   [2]bool
	equal bool
	// stands is the side whose version, or lack of one, all get. chosen is set if that follows from an operator's choice.
	stands conflict.Side
	chosen bool
	reason conflict.Reason
	// survivor has the survivors' version, or lacks the row like their side; empty if any of them will do.
	survivor string
	// overwritten is set if no survivor has their side's version any more, so that it cannot be chosen.
	overwritten bool
}

// choose lets a side's version stand, and reports whether that changes anything.
func (r *row) choose(side conflict.Side) (changed bool) {
	if r.stands == neither || r.overwritten {
		return false
	}
	changed = r.stands != side || !r.chosen
	r.stands, r.chosen = side, true
	return changed
}

// remains reports whether the row exists after the merge.
func (r *row) remains() bool { return r.stands != neither && r.has[r.stands] }

// keeps reports whether the merge leaves a side's version as it is.
func (r *row) keeps(side conflict.Side) bool {
	return r.stands == side || r.equal && r.stands != neither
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

// choose restricts the comparison of the tables to these rows, except for the whole ones.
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
