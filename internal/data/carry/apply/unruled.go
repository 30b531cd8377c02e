package apply

import (
	"errors"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/server/db"
	"healer/internal/data/server/wal"
)

// A Referee rules only on the rows that meet has read. If a client commits one after that, the INSERT of its key fails,
// and meets it anew: to skip the INSERT would give that row the children and the later changes of F's.

// ErrUnruled ends a pass at such an INSERT. Its transaction is rolled back, and the next pass goes on with it.
var ErrUnruled = errors.New("a row was inserted while the conflicts of its key were being decided")

const (
	// unruledMark is in the error message of the statement.
	unruledMark = "healer_unruled "
	// maxRestarts is how many passes a table may end so. Then its changes are applied one by one, and each is repeated
	// by itself: a large transaction might never get past all clients.
	maxRestarts = 3
)

// orUnruled makes an INSERT fail, by an invalid cast, where the condition does not hold and meet has given it no xmin.
func orUnruled(condition, xmin string) string {
	return "CASE WHEN " + condition + " THEN true WHEN " + xmin + " IS NULL THEN (" +
		db.QuoteLiteral(unruledMark) + " || t.xmin::text)::boolean ELSE false END"
}

// unruled reports whether a change has failed so, and counts that.
func (c *Clashes) unruled(o op, err *pgconn.PgError) bool {
	if c.Referee == nil || o.Kind != wal.MsgInsert || !strings.Contains(err.Message, unruledMark) {
		return false
	}
	name := o.Table.Tab.Name
	if c.restarts[name]++; c.restarts[name] >= maxRestarts {
		c.Tables[name] = true
	}
	return true
}
