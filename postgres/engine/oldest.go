package engine

import (
	"fmt"
	"time"

	"healer/internal/codes"
	"healer/postgres"
	"healer/topology"
)

// oldestSQL finds a long transaction that blocks the creation of logical slots. Creating one waits for every transaction that
// has written, in any database.
const oldestSQL = `(SELECT jsonb_build_object('pid', pid, 'gid', gid, 'role', role, 'database', database,
			'since', (extract(epoch FROM since) * 1000000)::bigint)
		FROM (SELECT pid, '', usename, datname, xact_start FROM pg_stat_activity WHERE backend_xid IS NOT NULL AND backend_type = 'client backend'
			UNION ALL SELECT 0, gid, owner, database, prepared FROM pg_prepared_xacts) t(pid, gid, role, database, since)
		WHERE since < now() - interval '30 seconds' ORDER BY since LIMIT 1)`

// openTransaction is a session's open transaction or, if PID is 0, a prepared transaction.
type openTransaction struct {
	PID      int    `json:"pid"`
	GID      string `json:"gid"`
	Role     string `json:"role"`
	Database string `json:"database"`
	Since    int64  `json:"since"`
}

func (t *openTransaction) findings() []topology.Finding {
	if t == nil {
		return nil
	}
	who, end := fmt.Sprintf("the transaction of session %d", t.PID), fmt.Sprintf("SELECT pg_terminate_backend(%d)", t.PID)
	if t.PID == 0 {
		who, end = "prepared transaction "+postgres.Literal(t.GID), "ROLLBACK PREPARED "+postgres.Literal(t.GID)
	}
	return []topology.Finding{codes.New("long_transaction").Remedyf("let it finish or, to roll it back: %s", end).
		Findingf("%s (role %s, database %s) has been open since %s: no replication slot can be created until it ends, "+
			"so healing may have to wait",
			who, t.Role, t.Database, fromMicros(t.Since).UTC().Format(time.DateTime+"Z"))}
}
