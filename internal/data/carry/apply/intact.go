package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/repair/integrity"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

const (
	// intactLimit is how long a transaction may keep rows locked. It is checked after every intactChunk changes.
	intactLimit = time.Second
	intactChunk = 250
	// The lock timeout is short: a client that has locked a row is about to write it, which rules out the transaction anyway.
	intactBegin = "BEGIN; SET LOCAL lock_timeout = '250ms'; SET LOCAL statement_timeout = '1s'"
)

// Intact applies each transaction of the origin either exactly as it was made, or not at all. It therefore replaces only row
// versions that the origin replaced too, and has no losing versions to save.
type Intact struct {
	applier *applier
	rule    conflict.Tail
	// deferrable records, for each table used so far, whether it has a deferrable constraint. Only a trigger checks those.
	deferrable map[*Table]bool
}

// NewIntact returns an Intact for the session. It does not contact the server.
func NewIntact(s *Session, rule conflict.Tail) *Intact {
	return &Intact{applier: newApplier(s, &Report{}, NewClashes()), rule: rule, deferrable: map[*Table]bool{}}
}

// obstacle is the reason why an unsent transaction of a deposed primary is not applied (a conflict.Obstacle), as an error.
type obstacle conflict.Obstacle

func (o obstacle) Error() string { return string(o) }

// Try applies and commits one transaction with the given end LSN and commit timestamp, or returns the obstacle that prevents
// it. The rows are locked while they are checked, so no client of the target can change them in between.
func (w *Intact) Try(ctx context.Context, end topology.LSN, micros int64, changes []Change) (conflict.Obstacle, error) {
	a := w.applier
	a.start(end, micros)
	err := w.try(ctx, changes)
	if err == nil {
		a.s.progress = end
		return "", nil
	}
	if ctx.Err() != nil || a.s.conn.IsClosed() {
		return "", a.s.wrap(err)
	}
	why, known := errors.AsType[obstacle](err)
	if !known {
		why = obstacle(fmt.Sprintf("%s: %s", conflict.Refused, refusal(err)))
	}
	return conflict.Obstacle(why), a.abort(ctx)
}

// refusal returns the server's message without its DETAIL, because the text ends up in events and must not contain row values.
func refusal(err error) string {
	if pg, is := errors.AsType[*pgconn.PgError](err); is {
		return pg.Message
	}
	return err.Error()
}

func (w *Intact) try(ctx context.Context, changes []Change) error {
	conn, rows := w.applier.s.conn, rowsOf(changes)
	for _, t := range rows.tables {
		if err := w.prepare(ctx, t); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(changes, func(c Change) bool { return c.Kind != wal.MsgDelete && w.deferrable[c.Table] }) {
		return obstacle(conflict.Unconstrained)
	}
	began := time.Now()
	if err := conn.Exec(ctx, intactBegin).Close(); err != nil {
		return err
	}
	if err := w.lock(ctx, rows); err != nil {
		return err
	}
	for some := range slices.Chunk(changes, intactChunk) {
		if time.Since(began) > intactLimit {
			return obstacle(conflict.TooLarge)
		}
		if err := w.write(ctx, some, rows); err != nil {
			return err
		}
	}
	if err := w.checkReferences(ctx, rows); err != nil {
		return err
	}
	// Send both in one message: an abort between them would advance the replication origin too.
	return conn.Exec(ctx, fmt.Sprintf("SELECT pg_catalog.pg_replication_origin_xact_setup('%s', '%s'); COMMIT", w.applier.lsn, w.applier.at)).Close()
}

// deferrableSQL selects the unique and exclusion constraints of a table that a session in the replica role does not check.
const deferrableSQL = `SELECT FROM pg_catalog.pg_constraint WHERE condeferrable AND contype IN ('p', 'u', 'x')
	AND (conrelid = $1::regclass OR conrelid IN (SELECT relid FROM pg_catalog.pg_partition_tree($1::regclass)))`

// prepare reads the constraints of a table, once.
func (w *Intact) prepare(ctx context.Context, t *Table) (err error) {
	if t.guard != nil {
		return nil
	}
	s := w.applier.s
	found, err := db.Query(ctx, s.conn, deferrableSQL, []byte(t.Tab.SQL()))
	if err != nil {
		return err
	}
	w.deferrable[t] = len(found) > 0
	t.guard, err = integrity.Open(ctx, s.conn, s.Target.Node, t.Tab, t.Key, t.Whole)
	return err
}

// lock reads and locks the rows, and checks them against the rule.
func (w *Intact) lock(ctx context.Context, rows *netRows) error {
	var tx conflict.TailTransaction
	for _, t := range rows.tables {
		if t.Whole { // without a key, the change either finds an identical row or fails
			continue
		}
		if err := w.lockIn(ctx, t, rows.of[t]); err != nil {
			return err
		}
		for _, row := range rows.of[t] {
			tx.Rows = append(tx.Rows, row.TailRow)
		}
	}
	if why := w.rule.Judge(tx); why != "" {
		return obstacle(why)
	}
	return nil
}

func (w *Intact) lockIn(ctx context.Context, t *Table, rows []*netRow) error {
	s, columns, keys := w.applier.s, t.guard.Columns(), make([]keyset.Key, len(rows))
	for i, row := range rows {
		keys[i] = row.Key
	}
	list := evidence.VersionOf("t.xmin", "NULL")
	if len(columns) > 0 {
		list += ", " + schema.ColumnList(columns)
	}
	got, err := db.Query(ctx, s.conn, "SELECT "+list+" FROM "+schema.JoinKeys(t.Tab, t.Key)+" FOR NO KEY UPDATE OF t", schema.KeyArrays(keys)...)
	for _, values := range got {
		err = cmp.Or(err, evidence.ParseVersions(db.Rows{values}, s.authors, func(i int, v conflict.Version) {
			rows[i].Now, rows[i].Old = v, integrity.RowOf(columns, values[len(values)-len(columns):])
		}))
	}
	return err
}

// write applies changes, each of which must affect exactly one row.
func (w *Intact) write(ctx context.Context, changes []Change, rows *netRows) error {
	a, ops := w.applier, make([]op, len(changes))
	for i := range changes {
		c := &changes[i]
		st, err := a.statementFor(c)
		if err != nil {
			return err
		}
		ops[i] = a.op(c, c.Key(), st)
		if st.guarded {
			if now := rows.find(c.Table, c.Key(), false).Now; now.Present {
				ops[i].params[st.permitAt()] = []byte(now.Xmin)
			}
		}
	}
	err := a.send(ctx, ops, func(_ op, tag pgconn.CommandTag) error {
		if tag.RowsAffected() != 1 {
			return obstacle(conflict.WrittenSince)
		}
		return nil
	})
	if refused, is := errors.AsType[*refusedError](err); is {
		return refused.pg
	}
	return err
}

// checkReferences checks the foreign keys in both directions, as if all were deferred.
func (w *Intact) checkReferences(ctx context.Context, rows *netRows) error {
	for _, t := range rows.tables {
		var writes []integrity.Write
		for _, row := range rows.of[t] {
			writes = append(writes, row.Write)
		}
		broken, err := t.guard.Verify(ctx, w.applier.s.conn, writes)
		if err != nil {
			return err
		}
		if len(broken) > 0 {
			return fmt.Errorf("the transaction would violate foreign key %s", broken[slices.Min(slices.Collect(maps.Keys(broken)))].Key.Name)
		}
	}
	return nil
}
