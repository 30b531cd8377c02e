package bykey

import (
	"bytes"
	"context"
	"fmt"
	"math/big"
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/repair/gate"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// correction is what is added to the sums of one row on one replica.
type correction struct {
	columns, amounts []string
	span             keyset.Span
	// assigns is set if later audits must not see what it makes up for. They would restore a deposed primary's amounts.
	assigns bool
	// before has the compared columns as they were audited.
	before [][]byte
}

// lockSums keeps other comparisons from making the same corrections, until unlock is called.
func (v *Verifier) lockSums(ctx context.Context, t *Compared) (unlock func(), _ error) {
	var locked []*Replica
	key := fmt.Append(nil, topology.RecoveryLock(db.SumsLock))
	unlock = func() {
		for _, r := range locked {
			if _, err := db.Query(ctx, r.Conn, "SELECT pg_catalog.pg_advisory_unlock($1)", key); err != nil {
				_ = r.Conn.Close(ctx) // which releases the lock too
			}
		}
	}
	if v.Policy.ReportOnly {
		return unlock, nil
	}
	if err := v.Release(ctx); err != nil { // whoever has the lock may need these origins
		return unlock, err
	}
	for _, r := range t.On {
		if _, err := db.Query(ctx, r.Conn, "SELECT pg_catalog.pg_advisory_lock($1)", key); err != nil {
			return unlock, r.Wrap(err)
		}
		locked = append(locked, r)
	}
	return unlock, nil
}

// corrections records the verdict about a row with wrong sums. If it is to be repaired, it returns a decision for each
// replica on which one is wrong.
func (v *Verifier) corrections(row *audited) (all []*Decision) {
	verdict := conflict.Verdict{Winner: -1, Reason: conflict.ByDelta}
	for at, values := range row.values {
		if (values != nil) != row.Versions[at].Present {
			return nil // the next round reads it again
		}
		if m := row.correctionOn(at); m != nil {
			all = append(all, m)
			verdict.Losers = append(verdict.Losers, at)
		} else if values != nil {
			verdict.Winner = at
		}
	}
	if verdict.Winner < 0 { // no node is right, but the row stays
		verdict.Winner = verdict.Losers[0]
	}
	verdict.By = row.Versions[verdict.Winner].Stamp
	row.Dated = slices.Clone(row.Versions)
	row.doubts = mostDoubts
	if !v.recordVerdict(row.Suspect, verdict) {
		return nil
	}
	return all
}

// correctionOn returns nil if the replica's sums are right.
func (a *audited) correctionOn(at int) *Decision {
	c, after := &correction{before: a.values[at], assigns: a.Table.deposed(at)}, slices.Clone(a.values[at])
	for i, audit := range a.audits {
		n := slices.IndexFunc(audit.Corrections, func(c conflict.Correction) bool { return c.At == at })
		if n < 0 {
			continue
		}
		due, column := audit.Corrections[n], slices.Index(a.Table.Columns, a.Table.deltas[i])
		if c.columns == nil {
			c.span = due.Span
		}
		c.span = keyset.Span{First: min(c.span.First, due.Span.First), Last: max(c.span.Last, due.Span.Last)}
		c.columns = append(c.columns, a.Table.deltas[i])
		c.amounts = append(c.amounts, a.text(column, due.Amount))
		after[column] = []byte(a.text(column, new(big.Rat).Add(evidence.Amount(after[column]), due.Amount)))
	}
	if c.columns == nil {
		return nil
	}
	return &Decision{
		Suspect: a.Suspect, correction: c, given: &gate.Saved{Columns: a.Table.Columns, Values: after},
		Verdict: conflict.Verdict{Winner: at, By: a.Versions[at].Stamp, Losers: []int{at}, Reason: conflict.ByDelta},
	}
}

// text gives an amount at least the scale that the column has on any node, as a sum of numerics would.
func (a *audited) text(column int, amount *big.Rat) string {
	scale, _ := amount.FloatPrec()
	for _, values := range a.values {
		if values != nil {
			_, fraction, _ := bytes.Cut(values[column], []byte("."))
			scale = max(scale, len(fraction))
		}
	}
	return amount.FloatString(scale)
}

// writeCorrections commits each correction by itself, because each row keeps its own commit timestamp.
func (v *Verifier) writeCorrections(ctx context.Context, all []*Decision) error {
	type writer struct {
		at     int
		author string
	}
	byWriter := map[writer][]*Decision{}
	for _, m := range all {
		w := writer{m.Losers[0], m.author().Author}
		byWriter[w] = append(byWriter[w], m)
	}
	for w, some := range byWriter {
		r := some[0].Table.On[w.at]
		if err := r.useOrigin(ctx, w.author, v.Survivors...); err != nil {
			return err
		}
		statements := make([]db.Statement, len(some))
		for i, m := range some {
			statements[i] = m.correction.statement(r, m.Key)
		}
		for i, answer := range db.Ask(ctx, r.Conn, statements...) {
			switch {
			case isRefusal(answer.Err):
				some[i].problem = r.repairFailed(answer.Err)
			case answer.Err != nil:
				return r.repairFailed(answer.Err)
			case len(answer.Rows) > 0:
				v.written(edit{Decision: some[i], loser: w.at})
			}
		}
	}
	return nil
}

// keepStamp is a condition that is always true. It gives the transaction the commit timestamp of the version that it
// replaces, which decides conflicts in the other columns. In SET, it sees the latest version.
const keepStamp = `pg_catalog.pg_replication_origin_xact_setup($1,
	coalesce(pg_catalog.pg_xact_commit_timestamp(t.xmin), $2)) IS NOT NULL`

// statement adds the amounts to whatever clients have made of the row meanwhile.
func (c *correction) statement(r *Replica, key keyset.Key) db.Statement {
	lsn := db.Correcting(c.span)
	if c.assigns {
		lsn = db.RepairDecides
	}
	params := [][]byte{[]byte(lsn.String()), []byte(db.Timestamp(1))}
	var sets [][]byte
	for i, name := range c.columns {
		column, _ := r.Tab.Column(name)
		params = append(params, []byte(c.amounts[i]))
		value := "t." + schema.QuoteIdent(name)
		if column.BuiltinType != "money" { // a direct cast would round a floating-point value
			value += "::text"
		}
		sets = append(sets, fmt.Appendf(nil, "%s = CASE WHEN %s THEN (%s::numeric + $%d::numeric)::%s END",
			schema.QuoteIdent(name), keepStamp, value, len(params), column.Type))
	}
	where, params := schema.OneRow(r.Key, key, params)
	sql := fmt.Sprintf("UPDATE %s AS t SET %s WHERE %s RETURNING 1", r.Tab.Only(), bytes.Join(sets, []byte(", ")), where)
	return db.Statement{SQL: sql, Params: params}
}
