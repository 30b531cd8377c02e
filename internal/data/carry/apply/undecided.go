package apply

import (
	"errors"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
)

// A Referee decides only about the rows that resolveConflicts has read. If a client commits a row after that, the INSERT of the
// same key is made to fail, so that it is decided on the next attempt. Skipping the INSERT instead would attach the children
// and later changes of the origin's row to the client's row.

// ErrUndecided ends a pass over the gap at an INSERT that hit a row about which no decision was made. The transaction is rolled
// back, and the next pass starts with it.
var ErrUndecided = errors.New("a replayed transaction was rolled back, because another session inserted a row with the same key at the same time; Healer retries it")

const (
	// undecidedMark identifies the error message of such an INSERT.
	undecidedMark = "healer_unruled "
	// maxRestarts is how many passes may end with ErrUndecided for one table. After that its changes are applied and retried
	// under savepoints, because a large transaction might otherwise never get through.
	maxRestarts = 3
)

// orFailUndecided makes an INSERT fail, by an invalid cast, if the condition is false and resolveConflicts
// has supplied no xmin.
func orFailUndecided(condition, xmin string) string {
	return "CASE WHEN " + condition + " THEN true WHEN " + xmin + " IS NULL THEN (" +
		db.QuoteLiteral(undecidedMark) + " || t.xmin::text)::boolean ELSE false END"
}

// failedUndecided reports whether a change has failed in that way, and counts the failure.
func (c *Clashes) failedUndecided(o op, err *pgconn.PgError) bool {
	if c.Referee == nil || o.Kind != wal.MsgInsert || !strings.Contains(err.Message, undecidedMark) {
		return false
	}
	name := o.Table.Tab.Name
	c.restarts[name]++
	if c.restarts[name] >= maxRestarts {
		c.Tables[name] = true
	}
	return true
}
