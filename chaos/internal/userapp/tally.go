package userapp

import (
	"fmt"
	"maps"
	"slices"

	"healer/chaos/internal/trial"
	"healer/chaos/workload"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
)

// Tally counts by table what Healer has saved of the application's rows. Several nodes may have saved the same.
type Tally struct {
	tables map[string]*trial.Table
	seen   map[string]bool
}

// Add counts a saved version.
func (t *Tally) Add(s gate.Saved) {
	if s.Table.Schema == workload.Namespace {
		return
	}
	if t.tables == nil {
		t.tables, t.seen = map[string]*trial.Table{}, map[string]bool{}
	}
	name := s.Table.String()
	table := t.tables[name]
	if table == nil {
		table = &trial.Table{Name: name}
	}
	var count *int
	id, step := fmt.Sprintf("%q", s.Key), 1
	switch conflict.Reason(s.Reason) {
	case conflict.ByPolicy, conflict.ByColumn, conflict.ByDeletion, conflict.MoreComplete:
		count, id = &table.Conflicts, "conflict "+id
	case conflict.UniqueValue, conflict.OneThing, conflict.Withdrawn:
		count, id = &table.Duplicates, "duplicate "+id
		if s.Fate == gate.Added { // a child that moves to the surviving row is saved as deleted and added
			step, id = -1, "moved "+id
		}
	case conflict.LeftOut:
		count, id = &table.LeftOut, s.At.String() // the changes of a transaction have one commit timestamp
	default:
		return
	}
	id = name + " " + id
	if !t.seen[id] {
		t.seen[id] = true
		t.tables[name] = table
		*count += step
	}
}

// Tables returns those with a count, by name.
func (t *Tally) Tables() (all []trial.Table) {
	for _, name := range slices.Sorted(maps.Keys(t.tables)) {
		table := *t.tables[name]
		table.Duplicates = max(table.Duplicates, 0)
		if table != (trial.Table{Name: name}) {
			all = append(all, table)
		}
	}
	return all
}
