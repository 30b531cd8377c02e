package verification

import (
	"errors"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

func noSlot(slot string) string { return "the node has no recovery slot " + slot + " yet" }

// explain says for the status why a round has failed. A restore or a rebuild drops the slot between two observations, and the agent
// makes it again, so that needs no operator.
func explain(err error, slot string) string {
	const undefinedObject = "42704"
	if pg, is := errors.AsType[*pgconn.PgError](err); is && pg.Code == undefinedObject && strings.Contains(pg.Message, slot) {
		return noSlot(slot)
	}
	return err.Error()
}
