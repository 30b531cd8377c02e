package linkheal

import (
	"context"
	"maps"
	"slices"

	"healer/internal/concurrent/parallel"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// ledger holds the duplicates that an attempt is working on, as they are recorded on all nodes. Each record is called a mark.
type ledger struct {
	engine Engine
	nodes  []string
	marks  []topology.Duplicate
}

// read reads the marks again. Unless all is set, it ignores duplicates that it does not know yet, so that the work ends even
// while clients keep creating new ones.
func (l *ledger) read(ctx context.Context, all bool) error {
	found := make([][]topology.Duplicate, len(l.nodes))
	if err := parallel.Each(l.nodes, func(i int, node string) (err error) {
		found[i], err = l.engine.Duplicates(ctx, node)
		return err
	}); err != nil {
		return err
	}
	known := idsOf(l.marks)
	l.marks = slices.DeleteFunc(slices.Concat(found...), func(d topology.Duplicate) bool { return !all && !known[d.ID()] })
	return nil
}

func idsOf(marks []topology.Duplicate) map[string]bool {
	ids := make(map[string]bool, len(marks))
	for _, d := range marks {
		ids[d.ID()] = true
	}
	return ids
}

// set writes the marks in made on all nodes, replacing any earlier marks of the same rows, and removes the marks of the rows
// in ended.
func (l *ledger) set(ctx context.Context, made, ended []topology.Duplicate) error {
	changed := idsOf(slices.Concat(made, ended))
	if len(changed) == 0 {
		return nil
	}
	var old, others []topology.Duplicate
	for _, d := range l.marks {
		if changed[d.ID()] {
			old = append(old, d)
		} else {
			others = append(others, d)
		}
	}
	err := parallel.Each(l.nodes, func(_ int, node string) error { return l.engine.MarkDuplicates(ctx, node, made, old) })
	if err == nil {
		l.marks = append(others, slices.Repeat(made, len(l.nodes))...)
	}
	return err
}

// combinedEverywhere returns the IDs of the duplicates that are marked as combined on all nodes, and have no other mark.
func (l *ledger) combinedEverywhere() map[string]bool {
	count, out := map[string]int{}, map[string]bool{}
	for _, d := range l.marks {
		if d.State == topology.DuplicateMerged {
			count[d.ID()]++
		} else {
			count[d.ID()] -= len(l.marks)
		}
	}
	for id, n := range count {
		out[id] = n >= len(l.nodes)
	}
	return out
}

// combines reports whether the first row of a mark is to be combined into the second.
func combines(d topology.Duplicate) bool {
	return d.State == topology.DuplicateMerging || d.State == topology.DuplicateMerged
}

// row names one of the rows of a mark.
type row struct {
	table topology.TableName
	key   string
}

func rowOf(d topology.Duplicate, i int) row { return row{d.Table, keyset.Key(d.Keys[i]).ID()} }

// shortened collapses chains of combinations. If A is combined into B and B into C, it replaces the first with a combination
// of A into C.
func shortened(leading []topology.Duplicate) (made, ended []topology.Duplicate) {
	next := map[row]topology.Duplicate{}
	for _, d := range leading {
		if combines(d) {
			next[rowOf(d, 0)] = d
		}
	}
	for _, d := range leading {
		to, chained := next[rowOf(d, 1)]
		for steps := 0; chained && steps < len(next); steps++ {
			if further, more := next[rowOf(to, 1)]; more {
				to = further
			}
		}
		if _, circular := next[rowOf(to, 1)]; !combines(d) || !chained || circular {
			continue
		}
		short := d
		short.Keys[1], short.Nodes[1], short.Referenced, short.Mark = to.Keys[1], to.Nodes[1], maps.Clone(d.Referenced), ""
		for name, values := range d.Referenced {
			short.Referenced[name] = [2]string{values[0], to.Referenced[name][1]}
		}
		made, ended = append(made, short), append(ended, d)
	}
	return made, ended
}
