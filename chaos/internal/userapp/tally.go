package userapp

import (
	"fmt"
	"maps"
	"slices"

	"healer/chaos/report"
	"healer/chaos/workload"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
)

// Tally counts by table what Healer has saved of the application's rows. Several nodes may have saved the same.
type Tally struct {
	tables map[string]*report.Table
	seen   map[string]bool
}

// Add counts a saved version.
func (t *Tally) Add(s gate.Saved) {
	if s.Table.Schema == workload.Namespace {
		return
	}
	if t.tables == nil {
		t.tables, t.seen = map[string]*report.Table{}, map[string]bool{}
	}
	name := s.Table.String()
	table := t.tables[name]
	if table == nil {
		table = &report.Table{Name: name}
	}
	var count *int
	id := fmt.Sprintf("%q", s.Key)
	switch conflict.Reason(s.Reason) {
	case conflict.ByPolicy, conflict.ByColumn, conflict.ByDeletion, conflict.MoreComplete:
		count, id = &table.Conflicts, "conflict "+id
	case conflict.UniqueValue, conflict.OneThing, conflict.Withdrawn:
		if s.Reason == string(conflict.OneThing) && s.Fate != gate.Deleted { // a child that has only moved
			return
		}
		count, id = &table.Duplicates, "duplicate "+id
	case conflict.LeftOut:
		count, id = &table.LeftOut, s.At.String() // the changes of a transaction have one commit timestamp
	default:
		return
	}
	id = name + " " + id
	if !t.seen[id] {
		t.seen[id] = true
		t.tables[name] = table
		*count++
	}
}

// Tables returns those with a count, by name.
func (t *Tally) Tables() (all []report.Table) {
	for _, name := range slices.Sorted(maps.Keys(t.tables)) {
		all = append(all, *t.tables[name])
	}
	return all
}
