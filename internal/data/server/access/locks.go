package access

import (
	"context"

	"healer/internal/sql/db"
	"healer/postgres"
	"healer/topology"
)

// LockHolder is a session that has or awaits one of Healer's advisory locks, although its role could not do Healer's work.
// PostgreSQL lets any role take any advisory lock.
type LockHolder struct {
	PID int `json:"pid"`
	// Role is quoted for SQL.
	Role  string `json:"role"`
	Ended bool   `json:"ended"`
}

const lockHoldersSQL = `SELECT coalesce(jsonb_agg(jsonb_build_object('pid', pid, 'role', quote_ident(usename),
	'ended', CASE WHEN $2 AND ` + mayEnd + ` THEN pg_terminate_backend(pid) END) ORDER BY pid), '[]')
FROM pg_stat_activity a WHERE datname = current_database() AND usename <> session_user
	AND NOT has_function_privilege(usesysid, 'pg_replication_origin_create(text)', 'EXECUTE')
	AND pid = ANY (ARRAY(SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 1
		AND (classid::bigint << 32 | objid::bigint) = ANY ($1::bigint[] || ARRAY[` + db.JournalLock + `, ` + db.MemberLock + `, ` + db.SchemaLock + `])))`

// ForeignLockHolders returns the LockHolders on a server of the cluster with these nodes. With end it terminates those that it may.
func ForeignLockHolders(ctx context.Context, s *postgres.Server, nodes []string, end bool) (found []LockHolder, _ error) {
	keys := []int64{topology.RecoveryLock(db.DuplicatesLock), topology.RecoveryLock(db.SumsLock)}
	for _, node := range nodes {
		keys = append(keys, topology.RecoveryLock(node), topology.RelayLock(node))
	}
	err := s.JSON(ctx, &found, lockHoldersSQL, keys, end)
	return found, err
}
