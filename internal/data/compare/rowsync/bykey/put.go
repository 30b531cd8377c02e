package bykey

import (
	"context"
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// Given is a row that was just read, with the version that the WAL of the authoritative node has for it.
type Given struct {
	*Suspect
	By keyset.Stamp
	// Values are those of the table's compared columns; nil if the row is deleted.
	Values [][]byte
}

// Put writes the logged versions on one node, unless it has them already. equal is false if a constraint has rejected one of
// them, or its row has changed since it was read.
func (v *Verifier) Put(ctx context.Context, node string, rows []Given) (written int, equal bool, _ error) {
	byTable := map[*Compared][]*Decision{}
	var all []*Decision
	for _, row := range rows {
		t, digest := row.Table, ""
		at := slices.Index(t.Names, node)
		m := &Decision{Suspect: row.Suspect, Verdict: conflict.Verdict{Winner: -1, By: row.By, Losers: []int{at}, Reason: conflict.Chosen}}
		if row.Values != nil {
			m.Winner, m.given, digest = len(t.On), &gate.Saved{Columns: t.Columns, Values: row.Values}, schema.Digest(row.Values)
		}
		if row.Versions[at].Digest != digest {
			row.Dated = row.Versions
			byTable[t], all = append(byTable[t], m), append(all, m)
		}
	}
	for t, decisions := range byTable {
		if err := v.enqueue(ctx, t, decisions, v.Policy.Repairing); err != nil {
			return 0, false, err
		}
	}
	err := v.writeQueued(ctx)
	for _, m := range all {
		written += m.Written
	}
	return written, written == len(all), err
}
