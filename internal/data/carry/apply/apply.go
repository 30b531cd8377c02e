package apply

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/data/repair/integrity"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// applier applies changes row by row, through a pipeline. Each batch has a single Sync, at its end. After an error the server
// ignores everything up to the Sync, so no transaction runs after one that failed.
type applier struct {
	s      *Session
	report *Report
	rule   Rule
	sizes

	begin, setup, commit, nothing Statement
	insertRecord, deleteRecord    Statement
	savepoint, release            Statement

	// ops is the batch that is being collected, bytes its size.
	ops   []op
	bytes int
	// suspects counts the changes in ops that may clash, and window is how many of them fill a batch; see clash.go.
	suspects, window int
	// open is set while a BEGIN, but not yet its COMMIT, has been sent.
	open bool
	lsn  topology.LSN
	// micros is the transaction's commit timestamp on the origin, and at is the same as text.
	micros int64
	at     []byte

	// missed are the changes of the batch that changed no row; see tally.go.
	missed []op
	// pending holds the conflicts of the transaction whose COMMIT has not been confirmed yet.
	pending topology.ConflictLog
	// shape is a reusable buffer for Change.Shape, which builds a statement's cache key.
	shape []byte
	count int
	// clashes is what earlier passes over the gap have learned about unique violations; see clash.go.
	clashes *Clashes
	indexes schema.Indexes
	// uncommitted holds the rows that the open transaction has written under keys that the Referee has set aside.
	uncommitted map[string]bool
}

// op is a statement whose result has not been read yet.
type op struct {
	Kind  wal.MsgKind // MsgBegin and MsgCommit for the statements around a transaction
	Table *Table
	key   keyset.Key
	// To is the new key of a row whose key changes.
	To   keyset.Key
	lsn  topology.LSN
	step truncateStep
	// At is the commit timestamp on the origin.
	At int64

	st     *Statement
	params [][]byte
	// over is the local write that the change overwrites after winning a conflict. saved is set if the change
	// lost and has been saved.
	over  *keyset.Stamp
	saved bool
	// shared is Change.Shared.
	shared bool
	// suspect is set if the change may clash. It points to the change, which is valid only until the next is read.
	suspect *Change
	// retries counts how often the change has been rolled back to its savepoint.
	retries int
	// stop is set if the replay has to end before the change's transaction.
	stop error
	// leftOut is set if the change is to be skipped.
	leftOut bool
	// obstacle is set if it is skipped because another row has the same unique value.
	obstacle *Obstacle
	// checks are foreign key checks to run after the change, in the same transaction. asserts is set if
	// this op is such a check.
	checks  []integrity.Check
	asserts *integrity.Check
}

func newApplier(s *Session, report *Report, known *Clashes) *applier {
	a := &applier{
		s: s, report: report, clashes: known, indexes: schema.Indexes{}, sizes: sizesFor(s.Target.Far), uncommitted: map[string]bool{},
		rule:    Rule{resolution: s.Target.Conflicts, refereed: known.Referee != nil, LostOrigins: s.lostOrigins, TieWinners: s.tieWinners},
		begin:   Statement{sql: "BEGIN"},
		setup:   Statement{sql: "SELECT pg_catalog.pg_replication_origin_xact_setup($1, $2)"},
		commit:  Statement{sql: "COMMIT"},
		nothing: Statement{sql: "SELECT WHERE false"},

		insertRecord: Statement{sql: insertRecordSQL()},
		deleteRecord: Statement{sql: deleteRecordSQL()},
		savepoint:    Statement{sql: "SAVEPOINT healer_row"},
		release:      Statement{sql: "RELEASE healer_row"},
		window:       1,
	}
	if known.Referee != nil || s.RecordsAll {
		// A transaction whose changes are all skipped still needs a commit record, as evidence that the
		// target has processed it.
		a.setup.sql += ", pg_catalog.pg_current_xact_id()"
	}
	return a
}

// start sets the transaction to which the following changes belong. Nothing is sent until the first of them.
func (a *applier) start(lsn topology.LSN, micros int64) {
	a.lsn, a.micros, a.at = lsn, micros, []byte(db.Timestamp(micros))
}

func (a *applier) openTransaction() {
	if !a.open {
		a.open = true
		a.add(op{Kind: wal.MsgBegin, lsn: a.lsn, st: &a.begin})
	}
}

// change sends one row change.
func (a *applier) change(ctx context.Context, c *Change, key keyset.Key) error {
	st, err := a.statementFor(c)
	if err != nil {
		return err
	}
	a.openTransaction()
	if a.clashes.in(c.Table) {
		return a.addSuspect(ctx, c, a.op(c, key, st))
	}
	a.add(a.op(c, key, st))
	if c.Kind == wal.MsgTruncate { // the conflicts of later changes must be decided against the truncated table
		return a.drain(ctx)
	}
	return a.keepFlowing(ctx)
}

// op copies from a change what its statement needs.
func (a *applier) op(c *Change, key keyset.Key, st *Statement) op {
	o := op{Kind: c.Kind, step: c.step, Table: c.Table, key: key, lsn: a.lsn, At: a.micros, st: st}
	o.shared = c.Shared
	if c.Moved {
		o.To, _ = c.MovedTo()
	}
	o.params = make([][]byte, len(st.Params), len(st.Params)+2)
	for i, p := range st.Params {
		row := c.New
		if p.Old {
			row = c.Old
		}
		if d := row[p.At]; d.Kind == wal.DatumText { // else NULL
			o.params[i] = append([]byte{}, d.Text...)
		}
	}
	if st.stamped {
		o.params = append(o.params, a.at)
	}
	if st.guarded {
		o.params = append(o.params, nil)
	}
	if st.sums {
		o.params = append(o.params, a.clashes.rivals.id(&o))
	}
	if st.sums && c.Kind == wal.MsgInsert {
		o.params = append(o.params, []byte("true"))
	}
	return o
}

// finish sends the COMMIT. The transaction is durable only after Session.Reach.
//
// The origin LSN is set right before the COMMIT and not after BEGIN, because PostgreSQL advances the session's replication
// origin even when a transaction aborts. A session that ends earlier thus leaves the progress at the previous transaction. The
// progress is wrong only if the session ends between these two statements; see progress.go.
func (a *applier) finish(ctx context.Context) error {
	if !a.open {
		return nil
	}
	a.open = false
	a.add(op{Kind: wal.MsgBegin, lsn: a.lsn, st: &a.setup, params: [][]byte{[]byte(a.lsn.String()), a.at}})
	a.add(op{Kind: wal.MsgCommit, lsn: a.lsn, st: &a.commit})
	return a.keepFlowing(ctx)
}

func (a *applier) add(o op) {
	a.bytes += 64
	for _, p := range o.params {
		a.bytes += len(p) + 4
	}
	a.ops = append(a.ops, o)
}

func (a *applier) keepFlowing(ctx context.Context) error {
	if len(a.ops) >= a.batchOps || a.bytes >= a.batchBytes {
		return a.drain(ctx)
	}
	return nil
}

// statementFor returns the change's statement, and builds it if this kind of change has not yet occurred with these columns.
func (a *applier) statementFor(c *Change) (*Statement, error) {
	a.shape = c.Shape(a.shape)
	if st := c.Table.statements[string(a.shape)]; st != nil {
		return st, nil
	}
	st := c.Build(a.rule)
	if st.sql == "" {
		return nil, a.fault("no_writable_column", "make at least one column of the table updatable on "+a.s.Target.Node+", then run the recovery again",
			c.Table, a.lsn, errors.New("cannot replay an UPDATE, because all of the table's columns are GENERATED ALWAYS, so none can be set"))
	}
	c.Table.statements[string(a.shape)] = st
	return st, nil
}

// drain sends the batch, waits for all results and counts them. It may be called within a transaction, which stays open.
func (a *applier) drain(ctx context.Context) error {
	ops := a.ops
	a.ops, a.bytes, a.suspects = a.ops[:0], 0, 0
	ops, err := a.awaitLateRows(ctx, ops)
	if err != nil {
		return err
	}
	if err := a.readOvertaken(ctx, ops); err != nil {
		return a.fail(ctx, err)
	}
	from := 0
	for i, o := range ops {
		await := a.keyOvertakes(o)
		if await == nil {
			continue
		}
		// What the other link has yet to apply may in turn follow the earlier changes of this batch.
		if err := a.applyBatch(ctx, ops[from:i]); err != nil {
			return err
		}
		await(ctx)
		from = i
	}
	return a.applyBatch(ctx, ops[from:])
}

func (a *applier) applyBatch(ctx context.Context, ops []op) error {
	if len(ops) == 0 {
		return nil
	}
	err := a.resolveConflicts(ctx, ops)
	var stop error
	for err == nil && len(ops) > 0 {
		if before, why := untilStop(ops); why != nil {
			ops, stop = before, why
			continue
		}
		ops, err = a.sendUntilClash(ctx, ops)
	}
	if err != nil {
		return a.fail(ctx, err)
	}
	if err := a.classify(ctx); err != nil || stop == nil {
		return err
	}
	return a.fail(ctx, stop)
}

// send runs the statements in one round trip, and passes each result to answered, up to the first error. A new statement is
// prepared right before its first use, so that a failure to prepare it is attributed to the right change.
func (a *applier) send(ctx context.Context, ops []op, answered func(op, pgconn.CommandTag) error) error {
	pipe := a.s.conn.StartPipeline(ctx)
	names, prepares := map[*Statement]string{}, make([]bool, len(ops))
	for i, o := range ops {
		st, params := a.statement(o)
		if st.desc != nil {
			pipe.SendQueryStatement(st.desc, params, nil, nil)
			continue
		}
		prepares[i] = names[st] == ""
		if prepares[i] {
			a.count++
			names[st] = "healer_" + strconv.Itoa(a.count)
			pipe.SendPrepare(names[st], st.sql, nil)
		}
		pipe.SendQueryPrepared(names[st], params, nil, nil)
	}
	err := pipe.Sync()
	for i := 0; err == nil && i < len(ops); i++ {
		if st, _ := a.statement(ops[i]); prepares[i] {
			st.desc, err = next[*pgconn.StatementDescription](pipe)
			if err == nil {
				st.desc.Name, st.desc.SQL = names[st], st.sql
			}
		}
		if err == nil {
			err = result(pipe, ops[i], answered)
		}
		if err != nil {
			err = a.explain(ops[i], err)
		}
	}
	if cerr := pipe.Close(); err == nil && cerr != nil {
		err = a.s.wrap(cerr)
	}
	return err
}

// next reads the next result of a pipeline, which must be of the given type.
func next[T any](pipe *pgconn.Pipeline) (T, error) {
	got, err := pipe.GetResults()
	answer, ok := got.(T)
	if err == nil && !ok {
		err = fmt.Errorf("internal error (please report it as a bug): the server answered a pipelined statement with an unexpected message of type %T", got)
	}
	return answer, err
}

func result(pipe *pgconn.Pipeline, o op, answered func(op, pgconn.CommandTag) error) error {
	reader, err := next[*pgconn.ResultReader](pipe)
	if err != nil {
		return err
	}
	tag, err := reader.Close()
	if err != nil {
		return err
	}
	return answered(o, tag)
}

// fail aborts the transaction, and explains why the target refused the change.
func (a *applier) fail(ctx context.Context, err error) error {
	aborted := a.abort(ctx)
	var refused *refusedError
	if errors.As(err, &refused) {
		err = a.refusalFault(ctx, refused)
	}
	return errors.Join(err, aborted)
}

// abort rolls back and corrects the progress, if the session has survived the error.
func (a *applier) abort(ctx context.Context) error {
	a.open, a.missed, a.pending = false, nil, topology.ConflictLog{}
	clear(a.uncommitted)
	if a.s.conn.IsClosed() {
		return nil
	}
	if err := a.s.conn.Exec(ctx, "ROLLBACK").Close(); err != nil {
		return a.s.wrap(err)
	}
	return a.s.restoreProgress(ctx)
}

// answer records the result of one statement.
func (a *applier) answer(o op, tag pgconn.CommandTag) error {
	switch o.Kind {
	case wal.MsgBegin:
	case wal.MsgCommit:
		if tag.String() != "COMMIT" {
			return fmt.Errorf("internal error (please report it as a bug): the server answered COMMIT with %s, so the transaction was not applied", tag)
		}
		a.s.progress = o.lsn
		a.report.Applied++
		clear(a.uncommitted)
		a.reportPending()
	default:
		a.tally(o, tag.RowsAffected())
	}
	return nil
}

// explain turns the target's rejection of a change into a Fault. Other errors are only wrapped.
func (a *applier) explain(o op, err error) error {
	if o.asserts != nil {
		err = o.asserts.Explain(err)
		if integrity.Violated(err) {
			return a.s.referenced(o, err, a.clashes.Referee != nil)
		}
	}
	var pg *pgconn.PgError
	if errors.As(err, &pg) && o.Kind == wal.MsgCommit && strings.HasPrefix(pg.Code, "23") {
		return &refusedError{o: o, pg: pg}
	}
	if pg == nil || o.Table == nil || len(pg.Code) != 5 {
		return a.s.wrap(fmt.Errorf("transaction %s: %w", o.lsn, err))
	}
	if a.clashes.failedUndecided(o, pg) {
		return ErrUndecided
	}
	if kind, was, ok := stopped(o, pg); ok {
		return a.stop(o, kind, was)
	}
	switch pg.Code[:2] {
	case "23": // integrity constraint violation
		return &refusedError{o: o, pg: pg}
	case "22", "42", "44", "55", "P0", "0A": // the data, the table's definition or a trigger prevents it
		return a.fault("change_rejected", rejectionRemedy(pg), o.Table, o.lsn, err)
	}
	return a.s.wrap(fmt.Errorf("cannot apply transaction %s, table %s: %w", o.lsn, o.Table.Tab.Name, err))
}

func rejectionRemedy(pg *pgconn.PgError) string {
	if strings.Contains(pg.Message, identityMark) {
		return "on this node, SET default_transaction_read_only = off, and make the column GENERATED BY DEFAULT until the node has recovered"
	}
	return "give the table the same definition as on the other nodes, or correct the trigger or function that fails there; " +
		"then run the recovery again"
}

func (a *applier) fault(code, hint string, b *Table, lsn topology.LSN, err error) error {
	return codes.New(code).On(a.s.Target.Node).Remedy(hint).
		Errorf("cannot replay transaction %s of %s, table %s: %w", lsn, a.s.Target.Origin, b.Tab.Name, err)
}
