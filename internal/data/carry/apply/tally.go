package apply

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// The kinds of conflict that a change can have on the target. The conflict policy (Resolution) decides them.
const (
	// InsertExists: the origin inserted a row that another node has written on the target.
	InsertExists topology.ConflictKind = "insert_exists"
	// UpdateMissing: the origin updated a row that the target lacks. Only the other survivors' rows can show what it should
	// be, so Verify decides.
	UpdateMissing topology.ConflictKind = "update_missing"
	// UpdateNewer: the origin updated a row that another node wrote later.
	UpdateNewer topology.ConflictKind = "update_newer"
	// DeleteMissing: the origin deleted a row that the target lacks.
	DeleteMissing topology.ConflictKind = "delete_missing"
	// DeleteNewer: the origin deleted a row that another node wrote later.
	DeleteNewer topology.ConflictKind = "delete_newer"
	// InsertUnique and UpdateUnique: the origin's row has a unique value that another row on the target has.
	InsertUnique topology.ConflictKind = "insert_unique"
	UpdateUnique topology.ConflictKind = "update_unique"
	// ConstraintViolated: a constraint on the target refuses the origin's row, and Healer cannot resolve it.
	ConstraintViolated topology.ConflictKind = "constraint_violated"
)

// newer and missing return the kind of conflict for a change that finds a later row, or
// no row.
func newer(kind wal.MsgKind) topology.ConflictKind {
	return map[wal.MsgKind]topology.ConflictKind{wal.MsgInsert: InsertExists, wal.MsgUpdate: UpdateNewer, wal.MsgDelete: DeleteNewer}[kind]
}

func missing(kind wal.MsgKind) topology.ConflictKind {
	return map[wal.MsgKind]topology.ConflictKind{wal.MsgInsert: InsertExists, wal.MsgUpdate: UpdateMissing, wal.MsgDelete: DeleteMissing}[kind]
}

// tally counts a row change and its conflict. A change that wrote nothing is added to missed.
func (a *applier) tally(o op, written int64) {
	t := a.report.Table(o.Table.Tab.Name.String())
	if o.Kind == wal.MsgTruncate {
		if o.step.counts() {
			t.Truncates++
		}
		return
	}
	a.report.Rows++
	switch o.Kind {
	case wal.MsgInsert:
		t.Inserts++
	case wal.MsgUpdate:
		t.Updates++
	case wal.MsgDelete:
		t.Deletes++
	}
	a.noteAuthor(o, written)
	if written == 0 || o.over != nil {
		a.reportContested(o)
	}
	if written == 0 {
		a.missed = append(a.missed, o)
		return
	}
	if o.over != nil {
		a.pending.Add(a.conflict(o, newer(o.Kind), o.over, topology.ActionApplied))
	}
}

func (a *applier) conflict(o op, kind topology.ConflictKind, was *keyset.Stamp, action string) topology.RowConflict {
	c := topology.RowConflict{
		Kind: kind, Table: o.Table.Tab.Name.String(), Key: schema.NamedKey(o.Table.Key, o.key, o.Table.Whole), Node: a.s.Target.Node,
		Remote: topology.RowWrite{Node: a.s.Target.Origin, At: keyset.Time(o.At)}, LSN: o.lsn, Action: action,
	}
	if was != nil {
		c.Local = &topology.RowWrite{Node: was.Author, At: was.Time()}
	}
	return c
}

// reportPending adds the conflicts of a committed transaction to the report.
func (a *applier) reportPending() {
	for _, c := range a.pending.Counts {
		a.report.Table(c.Table).conflict(c.Kind, c.Count)
	}
	a.report.Conflicts.Merge(a.pending)
	a.pending = topology.ConflictLog{}
}

// classify determines why each change in missed wrote nothing: the row is either missing or was written by another node. It
// uses the target's state at the end of the batch.
func (a *applier) classify(ctx context.Context) error {
	found, err := a.keptRows(ctx)
	if err != nil {
		return a.s.wrap(err)
	}
	for i, o := range a.missed {
		was := found[&a.missed[i]]
		c := a.conflict(o, newer(o.Kind), was, topology.ActionKept)
		if o.obstacle != nil {
			c = a.screened(o)
		} else if was == nil {
			c.Kind = missing(o.Kind)
			if o.Kind != wal.MsgInsert { // an INSERT did hit a row, which has been deleted since
				c.Action = topology.ActionSkipped
			}
		}
		if a.open && o.lsn == a.lsn {
			a.pending.Add(c)
			continue
		}
		a.report.Table(c.Table).conflict(c.Kind, 1)
		a.report.Conflicts.Add(c)
	}
	a.missed = a.missed[:0]
	return nil
}

// keptRows reads the stamps of the rows that the missed changes did not modify. If such a row was written only after the
// batch's conflicts were decided, the losing change is saved now.
func (a *applier) keptRows(ctx context.Context) (map[*op]*keyset.Stamp, error) {
	found := map[*op]*keyset.Stamp{}
	// Tables without a key need no check: a row equal to the old one would have been changed.
	for _, met := range a.versions(ctx, byTable(a.missed)) {
		ops, rows := met.ops, met.rows
		if met.err != nil {
			return nil, met.err
		}
		var late []loser
		for i, o := range ops {
			if !rows[i].Present {
				continue
			}
			a.clashes.rivals.restore(o, &rows[i])
			found[o] = &rows[i].Stamp
			if !o.saved && (rows[i].Stamp.Author != a.s.Target.Origin || o.st.sums) {
				late = append(late, loser{op: o, key: o.key, fate: gate.Discarded, why: conflict.ByPolicy})
			}
		}
		if err := a.save(ctx, ops[0].Table, late); err != nil {
			return nil, err
		}
	}
	return found, nil
}

// stopped parses the error by which a statement reports a conflict under the policy Stop. was is the existing row's stamp, or
// empty if there was no row.
func stopped(o op, err *pgconn.PgError) (kind topology.ConflictKind, was string, ok bool) {
	_, was, ok = strings.Cut(err.Message, `"`+stopMark)
	was, _, end := strings.Cut(was, `"`)
	switch {
	case !ok || !end:
		return "", "", false
	case strings.HasPrefix(was, absentMark):
		return missing(o.Kind), "", true
	default:
		return newer(o.Kind), was, true
	}
}

// stop reports the conflict that stops the replay.
func (a *applier) stop(o op, kind topology.ConflictKind, was string) error {
	var local *keyset.Stamp
	who := "does not exist on this node"
	if was != "" {
		s := db.ParseStamp(was, a.s.authors)
		local = &s
		who = "was changed on this node by " + db.Written(s)
	}
	a.report.Conflicts.Add(a.conflict(o, kind, local, topology.ActionStopped))
	return a.fault("conflict_stopped",
		"set recovery.conflicts to last_update_wins in the configuration file, or correct the row on this node alone (docs/operating/troubleshooting.md#changing-a-row-on-one-node), "+
			"then run the recovery again", o.Table, o.lsn,
		fmt.Errorf("the recovery has stopped at a conflict of type %s, because recovery.conflicts is set to stop at it: row (%s), written by %s, %s", kind, o.Table.rowName(o.key),
			db.Written(keyset.Stamp{At: o.At, Author: a.s.Target.Origin}), who))
}

// rowName describes a row by its key.
func (b *Table) rowName(key keyset.Key) string {
	parts := make([]string, len(key))
	for i, v := range key {
		parts[i] = b.Key[i].Name + "=" + v
	}
	return strings.Join(parts, ", ")
}
