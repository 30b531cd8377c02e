package app

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/chaos/history"
	"healer/chaos/internal/ledger"
)

// Wrong is a row or, if Table is empty, a schema that is not as the application left it.
type Wrong struct{ Table, Key, Detail string }

func (w Wrong) String() string {
	if w.Table == "" {
		return w.Detail
	}
	return fmt.Sprintf("%s %s: %s", w.Table, w.Key, w.Detail)
}

// WrongPrice reports whether the row has a price that is not in the unit of its column.
func (w Wrong) WrongPrice() bool { return w.Table == product && strings.Contains(w.Detail, wrongPrice) }

type rowID struct{ table, key string }

// Judge returns all that is wrong on the nodes. It assumes that every node that took a write is among them.
func Judge(r Record, nodes []State) []Wrong {
	writes := map[rowID][]Write{}
	for _, w := range r.Writes {
		id := rowID{w.Table, w.Key}
		writes[id] = append(writes[id], w)
	}
	// A release whose answer was lost may have happened.
	seed := Write{ledger.Row{Value: seeded}, ledger.Attempt{Outcome: history.Unknown}}
	if slices.Contains(r.Released, releases()[0].name) {
		seed.Outcome = history.Committed
	}
	writes[rowID{review, seeded}] = []Write{seed}

	has := make([]map[rowID][]Row, len(nodes))
	for i, n := range nodes {
		has[i] = map[rowID][]Row{}
		for _, row := range n.Rows {
			id := rowID{row.Table, row.Key}
			has[i][id] = append(has[i][id], row)
			if _, written := writes[id]; !written {
				writes[id] = nil
			}
		}
	}
	wrong := judgeShapes(r.Released, nodes)
	for _, id := range slices.SortedFunc(maps.Keys(writes), func(a, b rowID) int { return cmp.Or(cmp.Compare(a.table, b.table), cmp.Compare(a.key, b.key)) }) {
		for i, n := range nodes {
			detail := judgeRow(writes[id], has[i][id])
			if detail == "" && !slices.Equal(has[i][id], has[0][id]) {
				detail = fmt.Sprintf("has %v, but %s has %v", has[i][id], nodes[0].Node, has[0][id])
			}
			if detail != "" {
				wrong = append(wrong, Wrong{id.table, id.key, n.Node + " " + detail})
				break
			}
		}
	}
	return wrong
}

// judgeRow says what is wrong with a node's rows of one key. A write may be the last one unless an
// acknowledged one began after it had ended.
func judgeRow(writes []Write, rows []Row) string {
	var last *Write
	for i, w := range writes {
		if w.Committed() && (last == nil || w.Began > last.Began) {
			last = &writes[i]
		}
	}
	switch {
	case len(rows) > 1:
		return fmt.Sprintf("has it %d times", len(rows))
	case len(rows) == 0 && last == nil:
		return ""
	case len(rows) == 0:
		return "lacks it, though " + last.told()
	}
	mayBeLast := func(w Write) bool {
		return w.Value == rows[0].Value && (last == nil || w.Outcome == history.Unknown || w.Ended >= last.Began)
	}
	switch {
	case slices.ContainsFunc(writes, mayBeLast):
		return ""
	case last == nil:
		return fmt.Sprintf("has %s, which nobody wrote", rows[0].Whole)
	}
	return fmt.Sprintf("has %q in %s, though %s", rows[0].Value, rows[0].Whole, last.told())
}

func (w *Write) told() string {
	return fmt.Sprintf("%s acknowledged %q at %s", w.Node, w.Value, w.Ended.Round(time.Millisecond))
}

// judgeShapes: every node has every acknowledged release, and all have one schema.
func judgeShapes(released []string, nodes []State) (wrong []Wrong) {
	for _, n := range nodes {
		shape := strings.Join(n.Shape, "\n")
		has := func(part string) bool { return strings.Contains(shape, part) }
		lacks := func(part string) bool { return !has(part) }
		for _, r := range releases() {
			if slices.Contains(released, r.name) && (slices.ContainsFunc(r.adds, lacks) || slices.ContainsFunc(r.removes, has)) {
				wrong = append(wrong, Wrong{Detail: fmt.Sprintf("%s lacks the release with %s", n.Node, r.name)})
			}
		}
		if only := slices.Concat(without(n.Shape, nodes[0].Shape), without(nodes[0].Shape, n.Shape)); len(only) > 0 {
			wrong = append(wrong, Wrong{Detail: fmt.Sprintf("only one of %s and %s has %q", nodes[0].Node, n.Node, only)})
		}
	}
	return wrong
}

func without(all, some []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(s string) bool { return slices.Contains(some, s) })
}
