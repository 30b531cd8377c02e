package check

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/chaos/history"
)

// byKey returns a table's rows by key.
func byKey(rows []history.Row) map[string]history.Row {
	out := make(map[string]history.Row, len(rows))
	for _, r := range rows {
		out[r.Key] = r
	}
	return out
}

// tables returns all tables that a survivor has or a client wrote.
func (f *facts) tables() []string {
	all := map[string]bool{}
	for _, s := range f.Servers {
		for t := range s.Tables {
			all[t] = true
		}
	}
	for _, t := range f.Transactions {
		for _, o := range t.Operations {
			all[o.Table] = true
		}
	}
	return slices.Sorted(maps.Keys(all))
}

// equal: every row is the same on all survivors, with its commit timestamp unless the table was
// rewritten, and a row deleted on one is deleted on all.
func equal(f *facts) (found []string) {
	if len(f.Servers) == 0 {
		return nil
	}
	first := f.Servers[0]
	for _, table := range f.tables() {
		want := byKey(first.Tables[table])
		for _, s := range f.Servers[1:] {
			got := byKey(s.Tables[table])
			either := maps.Clone(want)
			maps.Copy(either, got)
			for _, k := range slices.Sorted(maps.Keys(either)) {
				a, onA := want[k]
				b, onB := got[k]
				if f.rewritten(table) {
					a.At, b.At = 0, 0
				}
				if f.excused(originOf(a.Transaction)) || f.excused(originOf(b.Transaction)) || same(a, onA, b, onB) || f.restamped(a, b) {
					continue
				}
				found = append(found, fmt.Sprintf("row %s of %s: %s has %s, %s has %s", k, table, first.Node, text(a, onA), s.Node, text(b, onB)))
			}
		}
	}
	return found
}

// same compares two versions of a row; a server may no longer have the time.
func same(a history.Row, onA bool, b history.Row, onB bool) bool {
	return onA == onB && a.Value == b.Value && (a.At == b.At || a.At == 0 || b.At == 0)
}

// text describes a row without its large value.
func text(r history.Row, there bool) string {
	if !there {
		return "none"
	}
	v := r.Value
	if len(v) > 60 {
		v = v[:60] + "..."
	}
	if r.At != 0 {
		v += " of " + time.UnixMicro(r.At).UTC().Format("15:04:05.000000")
	}
	return v
}

// write is the change of a row by a transaction that counts.
type write struct {
	transaction history.Transaction
	number      string
	family      string
	inserts     bool
	deletes     bool
	wide        bool
	ended       time.Duration
}

// model is the mesh according to last update wins: for each row those writes of the
// clients that may be the last.
type model struct {
	writes map[string]map[string][]write
	// truncated has the transactions that truncated a table.
	truncated map[string][]write
	// families has the writes of each purchase and its lines.
	families map[string][]write
}

func (f *facts) model() model {
	m := model{writes: map[string]map[string][]write{}, truncated: map[string][]write{}, families: map[string][]write{}}
	for _, t := range f.Transactions {
		if !f.counts(t) {
			continue
		}
		w := write{transaction: t, ended: f.ended(t)}
		for _, o := range t.Operations {
			w.deletes, w.wide = o.Kind == history.Delete || o.Kind == history.Truncate, o.Wide
			w.number, w.family, w.inserts = o.Value, o.Family, o.Kind == history.Insert
			if o.Family != "" {
				m.families[o.Family] = append(m.families[o.Family], w)
			}
			switch o.Kind {
			case history.Truncate:
				m.truncated[o.Table] = append(m.truncated[o.Table], w)
			case history.Insert, history.Update, history.Delete:
				if m.writes[o.Table] == nil {
					m.writes[o.Table] = map[string][]write{}
				}
				m.writes[o.Table][o.Key] = append(m.writes[o.Table][o.Key], w)
			case history.Read:
			}
		}
	}
	return m
}

// winners returns the writes of a row that may be the last.
func (m model) winners(table, key string) []write {
	return last(slices.Concat(m.writes[table][key], m.truncated[table]))
}

// wideners returns the writes of a row's large value that may be the last of these.
func (m model) wideners(table, key string) []write {
	return last(slices.DeleteFunc(slices.Clone(m.writes[table][key]), func(w write) bool { return !w.wide }))
}

// last drops the writes that were certainly followed by another one.
func last(all []write) []write {
	latest := time.Duration(-1)
	for _, w := range all {
		latest = max(latest, w.transaction.Began)
	}
	return slices.DeleteFunc(all, func(w write) bool { return w.ended < latest })
}

// lastUpdate: every row is as its last write left it. While Healer waits for a person, one node
// that has it so is enough: the right version can still be chosen.
func lastUpdate(f *facts) (found []string) {
	m := f.model()
	for _, table := range f.tables() {
		keys, rows := slices.Collect(maps.Keys(m.writes[table])), map[string]map[string]history.Row{}
		for _, s := range f.Servers {
			rows[s.Node] = byKey(s.Tables[table])
			keys = slices.AppendSeq(keys, maps.Keys(rows[s.Node]))
		}
		slices.Sort(keys)
		for _, k := range slices.Compact(keys) {
			var wrong []string
			for _, s := range f.Servers {
				row, there := rows[s.Node][k]
				if why := f.flaw(m, table, k, row, there); why != "" {
					wrong = append(wrong, fmt.Sprintf("row %s of %s on %s is %s: %s", k, table, s.Node, text(row, there), why))
				}
			}
			if !f.waits() || len(wrong) == len(f.Servers) {
				found = append(found, wrong...)
			}
		}
	}
	return found
}

// flaw returns how a version of a row differs from what the clients wrote; empty if it does not.
func (f *facts) flaw(m model, table, key string, row history.Row, there bool) string {
	if f.doubtful(m.writes[table][key]) {
		return ""
	}
	winners := m.winners(table, key)
	if !f.wins(winners, row, there) && !f.restored(winners, row, there) && !f.merged(m, table, key, row, there) {
		return "want that of " + names(winners)
	}
	for _, w := range winners {
		if w.transaction.ID == row.Transaction && w.number != "" && row.Number != "" && w.number != row.Number {
			return fmt.Sprintf("its number is %s, and %s wrote %s", row.Number, row.Transaction, w.number)
		}
	}
	// Of two histories one has the whole row, with the large value that it knew.
	if wideners := m.wideners(table, key); row.Wide != "" && !wrote(wideners, row.Wide) && !f.contested(m.writes[table][key]) {
		return fmt.Sprintf("its large value is that of %s, want that of %s", row.Wide, names(wideners))
	}
	return ""
}

// wins reports whether one of the winners left the row like this.
func (f *facts) wins(winners []write, row history.Row, there bool) bool {
	if len(winners) == 0 {
		return !there
	}
	return slices.ContainsFunc(winners, func(w write) bool {
		return w.deletes && !there || !w.deletes && there && w.transaction.ID == row.Transaction
	})
}

// doubtful reports whether rows were written by an origin for which survivors may remain
// behind.
func (f *facts) doubtful(writes []write) bool {
	return slices.ContainsFunc(writes, func(w write) bool { return f.excused(w.transaction.Node) })
}

func wrote(writes []write, id string) bool {
	return slices.ContainsFunc(writes, func(w write) bool { return w.transaction.ID == id })
}

func names(writes []write) string {
	if len(writes) == 0 {
		return "nobody"
	}
	var all []string
	for _, w := range writes {
		name := w.transaction.ID
		if w.deletes {
			name += " (deleted)"
		}
		all = append(all, name)
	}
	return strings.Join(slices.Compact(all), " or ")
}
