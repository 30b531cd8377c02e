package audit

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"healer/api"
	"healer/config"
	"healer/events"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/compare/verification"
	"healer/topology"
)

// keyShown is the maximum length of a row's key in events.
const keyShown = 256

func (a *Auditor) reportDivergence(kind events.Kind, d verification.Difference) {
	ordinary := d.Mended && d.Cause != verification.NotSent
	if kind == events.DivergenceFound && ordinary && a.Config.Profile == config.HandsOff {
		return // a critical event would page somebody for an ordinary conflict
	}
	data := events.Divergence{
		Table: d.Table.String(), Schema: d.Table.Schema, Name: d.Table.Name, Key: keyText(d.Row), Since: d.Since,
		Equal: d.Equal, Cause: d.Cause, Undecided: d.Undecided,
		KeyColumns: slices.Clone(d.Columns), KeyValues: slices.Clone(d.Key), Versions: []events.RowVersion{},
	}
	for _, v := range d.Versions {
		data.Versions = append(data.Versions, events.RowVersion{
			Node: v.Node, Missing: !v.Present, Author: v.Author, At: v.At,
		})
	}
	if kind == events.DivergenceFound && !d.Mended {
		a.Log.Warn("a row differs between nodes",
			"table", data.Table, "key", data.Key,
			"likely_cause", cmp.Or(d.Cause, "unknown"), "remedy", "healer verify --repair --dry-run")
	}
	a.Reporter.Report(events.Fact{
		Kind: kind, Node: a.Node, Detail: []string{data.Table, d.Key.ID(), d.Since.Format(time.RFC3339Nano)},
	}, data)
}

func keyText(r verification.Row) string {
	parts := make([]string, len(r.Key))
	for i, v := range r.Key {
		parts[i] = v
		if i < len(r.Columns) { // otherwise the table has no key, and v is the whole row
			parts[i] = r.Columns[i] + "=" + v
		}
	}
	text := strings.ToValidUTF8(strings.Join(parts, ", "), "")
	if len(text) > keyShown {
		text = strings.ToValidUTF8(text[:keyShown], "") + "..."
	}
	return text
}

// Follow updates the list of differing rows with the differences that other agents have found or repaired.
func (a *Auditor) Follow(e events.Event) {
	kind := e.Kind()
	if a.ledger == nil || kind != events.DivergenceFound && kind != events.DivergenceRepaired {
		return
	}
	var d events.Divergence
	if json.Unmarshal(e.Data, &d) != nil {
		return
	}
	row := verification.Row{
		Table: topology.TableName{Schema: d.Schema, Name: d.Name}, Columns: d.KeyColumns, Key: d.KeyValues,
	}
	if kind == events.DivergenceRepaired {
		if d.Equal.IsZero() {
			d.Equal = e.Time // agents of earlier versions do not set it
		}
		a.ledger.Unlearn(row, d.Equal)
		return
	}
	found := verification.Difference{Row: row, Since: d.Since, Cause: d.Cause, Undecided: d.Undecided}
	for _, v := range d.Versions {
		found.Versions = append(found.Versions, bykey.RowVersion{
			Node: v.Node, Present: !v.Missing, Author: v.Author, At: v.At,
		})
	}
	if !a.ledger.Learn(found) {
		a.whole.Owe(row.Table, verification.ManyDiffer)
	}
}

// listed is the maximum number of differing rows in the status.
const listed = 20

// Status returns the status of the comparisons; nil if they are off.
func (a *Auditor) Status() *api.Verification {
	if a.ledger == nil {
		return nil
	}
	out := &api.Verification{
		Node: a.Node, Whole: a.whole.Oldest(), Tables: map[string]int{}, Rows: []api.DifferingRow{},
		Owed: []api.LeftTable{}, Left: []api.LeftTable{},
	}
	out.Failing = a.whole.Failing()
	out.Conflicts = a.conflicts.shown(a.Node, time.Now())
	if a.verifier != nil {
		s := a.verifier.State()
		out.Until = s.Until
		out.Obstacle = s.Obstacle
		out.Pending = s.Pending
		out.Compared = s.Compared
		out.Behind = cmp.Or(a.verifier.Behind(), a.whole.Behind())
		for t, why := range s.Left {
			out.Left = append(out.Left, api.LeftTable{Table: t.String(), Why: why})
		}
		slices.SortFunc(out.Left, func(a, b api.LeftTable) int { return strings.Compare(a.Table, b.Table) })
	}
	for _, o := range a.whole.Owed() {
		out.Owed = append(out.Owed, api.LeftTable{Table: o.Table.String(), Why: o.Why})
	}
	rows, more := a.ledger.Rows()
	out.Differing = len(rows)
	out.More = more
	for _, d := range rows {
		out.Tables[d.Table.String()]++
		if len(out.Rows) == listed {
			continue
		}
		row := api.DifferingRow{
			Table: d.Table.String(), Key: keyText(d.Row), Since: d.Since, Cause: d.Cause, Undecided: d.Undecided,
		}
		for _, v := range d.Versions {
			if !v.Present {
				row.MissingOn = append(row.MissingOn, v.Node)
			}
		}
		out.Rows = append(out.Rows, row)
	}
	return out
}
