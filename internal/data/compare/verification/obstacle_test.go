package verification

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

func TestDroppedSlotIsNoServerError(t *testing.T) {
	t.Parallel()
	for message, want := range map[string]string{
		`replication slot "kept" does not exist`: "the node has no recovery slot kept yet",
		`publication "mesh" does not exist`:      `read: ERROR: publication "mesh" does not exist (SQLSTATE 42704)`,
	} {
		err := fmt.Errorf("read: %w", &pgconn.PgError{Severity: "ERROR", Code: "42704", Message: message})
		if got := explain(err, "kept"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
