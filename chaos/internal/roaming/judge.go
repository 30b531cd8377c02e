package roaming

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/chaos/check"
	"healer/chaos/history"
	"healer/chaos/internal/ledger"
)

// LostWrite is the checker of writes that have built on a wrong row. No repair can take that back.
const LostWrite = "lost_write"

// A violation lists so many writes before and after the one that it is about.
const writesBefore, writesAfter = 12, 2

// maxHistories is how many violations of one checker come with these writes. A link that stands concerns every client.
const maxHistories = 3

// Judge returns the first violation of each client. Later ones mostly follow from it.
func Judge(h History) (all []check.Violation) {
	count := map[string]int{}
	for _, client := range slices.Sorted(maps.Keys(h)) {
		v := h[client].judge()
		if v == nil {
			continue
		}
		count[v.Checker]++
		if count[v.Checker] > maxHistories {
			v.Detail, _, _ = strings.Cut(v.Detail, "\n")
		}
		all = append(all, check.Violation{Checker: v.Checker, Detail: client + ": " + v.Detail})
	}
	return all
}

// judge runs the writes as one server would. The ledgers decide only whether a write without an answer counts.
func (s Story) judge() *check.Violation {
	var rows []Row
	for i, w := range s.Writes {
		have, lack := s.ledgers(w)
		if checker, detail := w.Misplaced(w.Committed(), have, lack); checker != "" {
			return s.violation(i, checker, "#%d %s", w.Number, detail)
		}
		if len(have) == 0 {
			continue
		}
		rows = w.apply(rows)
		// Nothing is promised of rows that it has only read.
		if got, want := w.written(w.Left), w.written(rows); !slices.Equal(got, want) {
			return s.violation(i, LostWrite, "#%d left %v on %s; one server would have %v", w.Number, got, w.Node, want)
		}
	}
	var wrong []string
	for _, node := range slices.Sorted(maps.Keys(s.Ends)) {
		if got := s.Ends[node].Rows; !slices.Equal(got, rows) {
			wrong = append(wrong, fmt.Sprintf("%s ends with %v", node, got))
		}
	}
	if len(wrong) == 0 {
		return nil
	}
	return s.violation(len(s.Writes)-1, "last_write", "%s; one server would have %v", strings.Join(wrong, ", "), rows)
}

// ledgers returns the nodes whose ledgers have a write, and the others.
func (s Story) ledgers(w Write) (have, lack []string) {
	return ledger.Holders(s.Ends, func(end State) bool { return end.has(w) })
}

// violation adds the history around the write with that index.
func (s Story) violation(index int, checker, format string, args ...any) *check.Violation {
	lines := []string{fmt.Sprintf(format, args...)}
	for _, w := range s.Writes[max(0, index-writesBefore):min(len(s.Writes), index+1+writesAfter)] {
		line := w.String()
		if have, _ := s.ledgers(w); w.Outcome == history.Unknown {
			line += fmt.Sprintf(", in the ledgers of %v", have)
		}
		lines = append(lines, line)
	}
	return &check.Violation{Checker: checker, Detail: strings.Join(lines, "\n      ")}
}

// apply changes a client's rows as one server does.
func (w Write) apply(rows []Row) []Row {
	for i, id := range w.IDs {
		at := slices.IndexFunc(rows, func(r Row) bool { return r.ID == id })
		switch {
		case w.Command == insertRows:
			rows = append(rows, Row{id, float64(w.Amounts[i]), w.Number})
		case at < 0:
		case w.Command == updateRows:
			rows[at] = Row{id, rows[at].Value + float64(w.Amounts[i]), w.Number}
		default:
			rows = slices.Delete(rows, at, at+1)
		}
	}
	return rows
}

// written returns those of the rows that the write is about.
func (w Write) written(rows []Row) []Row {
	return slices.DeleteFunc(slices.Clone(rows), func(r Row) bool { return !slices.Contains(w.IDs, r.ID) })
}
