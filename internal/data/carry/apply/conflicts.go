package apply

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/repair/gate"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// This file resolves conflicts between a change and the existing version of its row.
//
// By default, a statement only changes a row with which it has no conflict. So before a batch is sent, the rows that it will
// affect are read, each conflict is decided, and the losing side is saved. A winning change is then given the xmin of the one
// row version that it may overwrite.

// resolveConflicts decides the conflicts of changes that are about to be sent.
func (a *applier) resolveConflicts(ctx context.Context, ops []op) error {
	groups := byTable(ops)
	if a.clashes.Referee == nil {
		return a.resolveGroups(ctx, groups)
	}
	for i := 0; i < len(groups); i++ { // a Referee waits for other nodes, so each table's rows are read as late as possible
		if err := a.resolveGroups(ctx, groups[i:i+1]); err != nil {
			return err
		}
		if before, stop := untilStop(ops); stop != nil {
			groups = byTable(before) // the tables keep their order
		}
	}
	return nil
}

func (a *applier) resolveGroups(ctx context.Context, groups [][]*op) error {
	for _, met := range a.versions(ctx, groups) {
		some, err := met.ops, met.err
		if err == nil {
			err = a.resolveTable(ctx, some[0].Table, some, met.rows)
		}
		if _, named := errors.AsType[*topology.Fault](err); named {
			return err
		}
		if _, refused := errors.AsType[*pgconn.PgError](err); refused && a.clashes.Referee == nil {
			if !a.s.conn.IsClosed() && a.s.conn.TxStatus() == 'I' {
				continue // the change itself will fail in the same way, after the earlier transactions are applied
			}
			return a.explain(*some[0], err)
		}
		if err != nil {
			return a.s.wrap(err)
		}
	}
	return nil
}

// byTable groups the row changes by table. It leaves out TRUNCATEs and tables without a key.
func byTable(ops []op) (out [][]*op) {
	at := map[*Table]int{}
	for i := range ops {
		o := &ops[i]
		if o.Table == nil || o.Table.Whole || o.Kind == wal.MsgTruncate {
			continue
		}
		if _, ok := at[o.Table]; !ok {
			at[o.Table], out = len(out), append(out, nil)
		}
		out[at[o.Table]] = append(out[at[o.Table]], o)
	}
	return out
}

func (a *applier) resolveTable(ctx context.Context, b *Table, ops []*op, rows []conflict.Version) error {
	if err := a.dateRows(ctx, b, ops, rows); err != nil {
		return err
	}
	for i, o := range ops {
		a.clashes.rivals.restore(o, &rows[i])
	}
	if err := a.refuseSharedNumbers(ctx, b, ops, rows); err != nil {
		return err
	}
	decisions, err := a.decisions(ctx, b, ops, rows)
	if err != nil {
		return err
	}
	if err := a.screen(ctx, b, ops, rows); err != nil {
		return err
	}
	var losers []loser
	permits := map[*op]string{}
	taken := map[string]bool{} // rows that an earlier change in the batch overwrites or deletes
	for i, o := range ops {
		if !rows[i].Present || taken[o.key.ID()] {
			continue
		}
		o.stop = decisions[o].Stop
		if o.stop != nil {
			break
		}
		meeting, why := a.decide(o, rows[i], decisions)
		if first := a.clashes.rivals.meet(o, rows[i], meeting); first {
			losers = append(losers, loser{op: o, key: o.key, fate: gate.Overwritten, why: conflict.ByDelta, row: rows[i]})
		}
		switch meeting {
		case conflict.Yields:
			losers = append(losers, loser{op: o, key: o.key, fate: gate.Discarded, why: why, row: rows[i]})
			continue
		case conflict.Overwrites:
			losers = append(losers, loser{op: o, key: o.key, fate: gate.Overwritten, why: why, row: rows[i]})
			o.over = new(rows[i].Write())
		case conflict.Stops:
			continue
		case conflict.Follows:
		}
		permits[o], taken[o.key.ID()] = rows[i].Xmin, true
	}
	if err := a.save(ctx, b, losers); err != nil {
		return err
	}
	for o, xmin := range permits {
		if o.st.guarded {
			o.params[o.st.permitAt()] = []byte(xmin)
		}
	}
	return nil
}

func (a *applier) decideByPolicy(o *op, row conflict.Version) (conflict.Meeting, conflict.Reason) {
	return a.rule.resolution.Meets(o.Kind == wal.MsgInsert, keyset.Stamp{At: o.At, Author: a.s.Target.Origin}, row)
}

// dateRows finds the time of the last real write for rows whose commit timestamps suggest a conflict. A table rewrite may have
// given them a later timestamp.
func (a *applier) dateRows(ctx context.Context, b *Table, ops []*op, rows []conflict.Version) error {
	var keys []keyset.Key
	var doubted []*conflict.Version
	for i, o := range ops {
		if meeting, _ := a.decideByPolicy(o, rows[i]); rows[i].Present && meeting != conflict.Follows && rows[i].Stamp.At != keyset.Unknown {
			keys, doubted = append(keys, o.key), append(doubted, &rows[i])
		}
	}
	return a.s.evidenceNode().Date(ctx, b.Tab, b.Key, keys, doubted)
}

// met holds the changes to one table with the existing versions of their rows, or the error from reading those.
type met struct {
	ops  []*op
	rows []conflict.Version
	err  error
}

// versions reads the existing rows for groups of changes, with their raw commit timestamps, in one round trip. If an error
// aborts the transaction, only that error is returned, because no further query can succeed.
func (a *applier) versions(ctx context.Context, groups [][]*op) []met {
	statements := make([]db.Statement, len(groups))
	for g, ops := range groups {
		keys := make([]keyset.Key, len(ops))
		for i, o := range ops {
			keys[i] = o.key
		}
		b := ops[0].Table
		statements[g] = db.Statement{SQL: "SELECT " + evidence.VersionOf("t.xmin", "NULL") + " FROM " + schema.JoinKeys(b.Tab, b.Key), Params: schema.KeyArrays(keys)}
	}
	out := make([]met, len(groups))
	for g, got := range db.Ask(ctx, a.s.conn, statements...) {
		if got.Err != nil && (a.s.conn.IsClosed() || a.s.conn.TxStatus() != 'I') {
			return []met{{ops: groups[g], err: got.Err}}
		}
		rows := make([]conflict.Version, len(groups[g]))
		out[g] = met{groups[g], rows, cmp.Or(got.Err, evidence.ParseVersions(got.Rows, a.s.authors, func(i int, v conflict.Version) { rows[i] = v }))}
	}
	return out
}

func (s *Session) evidenceNode() evidence.Node {
	return evidence.Node{Name: s.Target.Node, Conn: s.conn, Authors: s.Target.Authors, History: s.Target.History}
}

// loser is the losing side of a conflict: the change if its fate is Discarded, otherwise the existing row.
type loser struct {
	op   *op
	key  keyset.Key
	fate gate.Fate
	why  conflict.Reason
	row  conflict.Version
}

// savedAtOnce limits how many of the target's rows are held in memory while they are saved.
const savedAtOnce = 1000

// save makes a durable copy of each loser. A discarded DELETE has no row to save. It is recorded only if it withdraws earlier
// discarded changes, because an undo must know that.
func (a *applier) save(ctx context.Context, b *Table, all []loser) error {
	if a.s.Target.Gate == gate.Unchecked() {
		return nil
	}
	all = slices.DeleteFunc(all, func(l loser) bool {
		return l.fate == gate.Discarded && l.op.Kind == wal.MsgDelete && l.why != conflict.Withdrawn
	})
	for some := range slices.Chunk(all, savedAtOnce) {
		local, now, err := a.contents(ctx, b, some)
		if err != nil {
			return err
		}
		var saved []gate.Saved
		for i, l := range some {
			l.op.saved = l.op.saved || l.fate == gate.Discarded
			if l.fate == gate.Discarded && l.op.onlyAddsTo(local[i]) {
				continue
			}
			if l.fate == gate.Discarded || local[i].Values != nil {
				saved = append(saved, a.version(l, local[i], now))
			}
		}
		if err := gate.Of(a.s.Target.Gate).Save(ctx, saved); err != nil {
			return err
		}
	}
	return nil
}

// contents reads the target's rows with the keys of the losers, and then the target's clock.
func (a *applier) contents(ctx context.Context, b *Table, losers []loser) (local []gate.Saved, now int64, err error) {
	keys, columns := make([]keyset.Key, len(losers)), b.Tab.Stored()
	for i, l := range losers {
		keys[i] = l.key
	}
	got, err := db.AskAll(ctx, a.s.conn,
		db.Statement{SQL: "SELECT k.i, " + schema.ColumnList(columns) + " FROM " + schema.JoinKeys(b.Tab, b.Key), Params: schema.KeyArrays(keys)},
		db.Statement{SQL: db.NowQuery})
	if err != nil {
		return nil, 0, err
	}
	local = make([]gate.Saved, len(losers))
	for _, row := range got[0] {
		var i int64
		if err := db.Numbers(row, &i); err != nil {
			return nil, 0, err
		}
		local[i-1] = gate.Saved{Columns: columns, Values: row[1:]}
	}
	err = db.Numbers(got[1][0], &now)
	return local, now, err
}

// version builds the saved record of a loser. local has the contents of the target's row, if there is one.
func (a *applier) version(l loser, local gate.Saved, now int64) gate.Saved {
	sent, by := l.op.sent(), l.row.Write()
	out, kept := local, sent
	switch {
	case l.fate == gate.Discarded:
		out, kept, by = sent, local, keyset.Stamp{At: l.op.At, Author: a.s.Target.Origin}
	case l.fate == gate.Deleted || l.op.Kind == wal.MsgDelete || l.op.To != nil:
		l.fate, kept, sent.Columns = gate.Deleted, gate.Saved{}, slices.DeleteFunc(l.op.Table.Rel.Names(), func(c string) bool {
			return !slices.Contains(local.Columns, c)
		})
	}
	b := l.op.Table
	out.Table, out.KeyColumns, out.Key, out.Node, out.Compared = b.Tab.Name, b.KeyColumns(), l.key, a.s.Target.Node, sent.Columns
	out.Fate, out.Reason, out.Author, out.At = l.fate, string(l.why), by.Author, by.Time()
	out.SavedAt = keyset.Time(max(now, l.op.At, l.row.Write().At))
	if kept.Values != nil {
		out.Stands = schema.Digest(kept.ValuesOf(out.Compared))
	}
	return out
}

// sent returns the columns and values of the new row.
func (o *op) sent() (out gate.Saved) {
	for i, p := range o.st.Params {
		if name := o.Table.Columns[p.At].Name; !p.Old && !slices.Contains(out.Columns, name) {
			out.Columns, out.Values = append(out.Columns, name), append(out.Values, o.params[i])
		}
	}
	return out
}
