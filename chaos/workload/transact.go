package workload

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/internal/session"
)

// transaction is a transaction in progress.
type transaction struct {
	history.Transaction
	conn *pgx.Conn
	// prepare makes it a two-phase transaction; withdraw says that it is rolled back
	// after PREPARE.
	prepare, withdraw bool
	// keyed: it writes into the ledger, not into the journal.
	keyed bool
}

// exec runs a statement and returns how many rows it changed.
func (t *transaction) exec(ctx context.Context, sql string, args ...any) (int, error) {
	tag, err := t.conn.Exec(ctx, sql, args...)
	return int(tag.RowsAffected()), err
}

// did records an operation.
func (t *transaction) did(kind history.OperationKind, table, key, value string) {
	t.Operations = append(t.Operations, history.Operation{Kind: kind, Table: table, Key: key, Value: value})
}

// journal writes the rows from, from+1, ... before to, of the transaction's total.
func (t *transaction) journal(ctx context.Context, from, to int) error {
	args := []any{t.Node, t.Client, t.Sequence, t.Entries, from, to - 1}
	if t.keyed {
		_, err := t.exec(ctx, `insert into `+Namespace+`.ledger select $1, $2, $3, i, $4, $7 from generate_series($5::int, $6::int) i`,
			append(args, t.ID)...)
		return err
	}
	_, err := t.exec(ctx, `insert into `+Namespace+`.journal select $1, $2, $3, i, $4 from generate_series($5::int, $6::int) i`, args...)
	return err
}

// entered records the rows of the journal.
func (t *transaction) entered() {
	for i := range t.Entries {
		if t.keyed {
			t.did(history.Insert, "ledger", fmt.Sprintf("%s/%d", t.ID, i), "")
		}
	}
}

// body is the content of a transaction between BEGIN and its end.
type body func(ctx context.Context, t *transaction) error

// perform runs a transaction. Its body runs between the first row of its journal and the
// others, so that a part of it cannot look complete. The error says why it did not
// commit.
func (t *transaction) perform(ctx context.Context, do body) (history.Outcome, error) {
	err := t.before(ctx, do)
	if err != nil {
		// COMMIT was never sent, so the server rolls it back, whatever the error was.
		t.rollback(ctx)
		return history.Failed, err
	}
	if t.prepare {
		return t.twoPhases(ctx)
	}
	outcome, err := session.Commit(ctx, t.conn)
	if outcome == history.Unknown {
		t.leave(ctx)
	}
	return outcome, err
}

func (t *transaction) before(ctx context.Context, do body) error {
	if _, err := t.conn.Exec(ctx, "begin"); err != nil {
		return err
	}
	if t.Entries > 0 {
		if err := t.journal(ctx, 0, 1); err != nil {
			return err
		}
	}
	if err := do(ctx, t); err != nil {
		return err
	}
	if t.Entries > 1 {
		return t.journal(ctx, 1, t.Entries)
	}
	return nil
}

// errInDoubt means that the transaction may be prepared but not finished.
var errInDoubt = errors.New("in doubt")

// twoPhases ends the transaction with PREPARE and COMMIT or ROLLBACK PREPARED. An error
// in between leaves it in doubt, and the client settles that when it is connected again.
func (t *transaction) twoPhases(ctx context.Context) (history.Outcome, error) {
	if _, err := t.conn.Exec(ctx, "prepare transaction "+quote(t.gid())); session.Refused(err) {
		return history.Failed, err
	} else if err != nil {
		t.leave(ctx)
		return history.Unknown, errors.Join(errInDoubt, err)
	}
	if _, err := t.conn.Exec(ctx, t.verb()+" prepared "+quote(t.gid())); err != nil {
		return history.Unknown, errors.Join(errInDoubt, err)
	}
	return t.ended()
}

func (t *transaction) verb() string {
	if t.withdraw {
		return "rollback"
	}
	return "commit"
}

// ended returns the outcome after the second phase.
func (t *transaction) ended() (history.Outcome, error) {
	if t.withdraw {
		return history.Failed, errRollback
	}
	return history.Committed, nil
}

// gidPrefix is the prefix of the names of the workload's prepared transactions.
const gidPrefix = Namespace + ":"

func (t *transaction) gid() string { return gidPrefix + t.ID }

// quote returns a literal for a name without quotes and backslashes.
func quote(s string) string { return "'" + s + "'" }

func (t *transaction) rollback(ctx context.Context) {
	if t.conn.IsClosed() {
		return
	}
	if _, err := t.conn.Exec(ctx, "rollback"); err != nil {
		t.leave(ctx)
	}
}

// leave closes a session whose transaction may still be open: if a statement timed out
// before it was sent, nothing was changed, but the next COMMIT would commit this
// transaction too.
func (t *transaction) leave(ctx context.Context) {
	_ = t.conn.Close(ctx) // the socket is closed in any case
}
