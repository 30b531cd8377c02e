package rescue

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// OpenWrites gets one replication connection, and needs another whenever it releases WAL.
func TestFurtherReplicationConnections(t *testing.T) {
	first, err := pgconn.Connect(t.Context(), pgtest.Server(t, localpg.ServerOptions{}).DSN()+" replication=database")
	if err != nil {
		t.Fatal(err)
	}
	given, connect := first.PID(), andOthersLike(first)
	for _, wantGiven := range []bool{true, false} {
		conn, err := connect(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close(context.Background()) })
		if err := conn.Exec(t.Context(), "IDENTIFY_SYSTEM").Close(); err != nil || (conn.PID() == given) != wantGiven {
			t.Errorf("walsender %d, given was %d: %v", conn.PID(), given, err)
		}
	}
}
