package access

import (
	"context"
	"slices"
	"strings"
	"time"

	"healer/internal/codes"
	"healer/internal/rules/term"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// waitingSQL selects the sessions, in any database, whose commit is waiting for synchronous replication.
const waitingSQL = `SELECT * FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND backend_type = 'client backend'`

// SetStandbyNames sets synchronous_standby_names, which may be empty, and records on the server that Healer has set it.
func SetStandbyNames(ctx context.Context, s *postgres.Server, names string, reload Reload) error {
	mark := term.QuorumMark(s.Database())
	if _, err := s.MarkFirst(ctx, mark, mark); err != nil {
		return err
	}
	alter := "ALTER SYSTEM SET synchronous_standby_names = " + postgres.Literal(names)
	if names == "" {
		return stopWaiting(ctx, s, alter, reload)
	}
	if err := s.Exec(ctx, alter); err != nil {
		return err
	}
	return reload(ctx)
}

// SetsStandbyNames reports whether Healer has set synchronous_standby_names.
func SetsStandbyNames(ctx context.Context, s *postgres.Server) (bool, error) {
	var marks []string
	err := s.JSON(ctx, &marks, "SELECT "+postgres.MarksJSON)
	return slices.Contains(marks, term.QuorumMark(s.Database())), err
}

// ResetStandbyNames undoes SetStandbyNames, if that was called.
func ResetStandbyNames(ctx context.Context, s *postgres.Server, reload Reload) error {
	if ours, err := SetsStandbyNames(ctx, s); !ours {
		return err
	}
	if err := stopWaiting(ctx, s, "ALTER SYSTEM RESET synchronous_standby_names", reload); err != nil {
		return err
	}
	return dropMark(ctx, s, term.QuorumMark(s.Database()))
}

// stopWaiting clears the setting. PostgreSQL would then report success to the clients whose commits are waiting, although no
// other node has their transactions. So their sessions are terminated first, and they get no acknowledgement.
func stopWaiting(ctx context.Context, s *postgres.Server, alter string, reload Reload) error {
	if err := endWaits(ctx, s); err != nil {
		return err
	}
	if err := s.Exec(ctx, alter); err != nil {
		return err
	}
	return reload(ctx)
}

// confirmedWithin is how long to wait for a commit to be confirmed, and then again for its terminated session to end.
const confirmedWithin = 500 * time.Millisecond

// endWaits returns once every commit that is waiting now has been confirmed or its session has been terminated. It terminates no
// session if the commits are confirmed in time.
func endWaits(ctx context.Context, s *postgres.Server) error {
	began, err := s.Clock(ctx)
	if err != nil {
		return err
	}
	pids, err := stillWaiting(ctx, s, began)
	if err != nil || len(pids) == 0 {
		return err
	}
	if err := s.Exec(ctx, "SELECT pg_terminate_backend(pid) FROM ("+waitingSQL+" AND "+mayEnd+" OFFSET 0) waiting"); err != nil {
		return err
	}
	pids, err = stillWaiting(ctx, s, began)
	if err != nil || len(pids) == 0 {
		return err
	}
	return codes.New("quorum_unset").Errorf("cannot switch synchronous replication off while the sessions with PIDs "+
		"%v wait for it: their clients would be told that unreplicated commits are safe. "+
		"Healer's role may not terminate them: do so as a superuser, with pg_terminate_backend", pids)
}

// stillWaiting returns the sessions whose commit began before the given time and does not finish within confirmedWithin.
func stillWaiting(ctx context.Context, s *postgres.Server, before time.Time) (pids []int, err error) {
	for end := time.Now().Add(confirmedWithin); err == nil; err = postgres.Pause(ctx, poll) {
		err = s.JSON(ctx, &pids, "SELECT coalesce(jsonb_agg(pid), '[]') FROM ("+waitingSQL+" AND query_start <= $1::timestamptz) waiting", before)
		if err != nil || len(pids) == 0 || time.Now().After(end) {
			break
		}
	}
	return pids, err
}

// EndWaitingMigrations terminates the sessions that have changed a table's definition and are waiting for that commit to be
// confirmed. While they wait, no other session sees the change, so it cannot be applied on the nodes that have yet to confirm it.
func EndWaitingMigrations(ctx context.Context, s *postgres.Server) (pids []int, err error) {
	err = s.JSON(ctx, &pids, `SELECT coalesce(jsonb_agg(pid), '[]') FROM (`+waitingSQL+` AND `+mayEnd+` AND datname = current_database()
		AND pid IN (SELECT pid FROM pg_locks WHERE locktype = 'relation' AND mode = 'AccessExclusiveLock' AND granted) OFFSET 0) waiting
		WHERE pg_terminate_backend(pid)`)
	return pids, err
}

// SetFlushing gives a subscription the synchronous_commit that it has in sub.
func SetFlushing(ctx context.Context, s *postgres.Server, sub topology.Subscription) error {
	return setOption(ctx, s, sub.Name, "synchronous_commit = "+postgres.Literal(sub.SynchronousCommit))
}

// StopStreaming has a subscription receive each transaction only after its commit.
func StopStreaming(ctx context.Context, s *postgres.Server, subscription string) error {
	return setOption(ctx, s, subscription, "streaming = off")
}

// setOption takes the lock of a fence, because of two ALTER SUBSCRIPTION at once, one fails.
func setOption(ctx context.Context, s *postgres.Server, subscription, option string) error {
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		const find = `SELECT s.oid FROM pg_subscription s JOIN pg_database d ON d.oid = subdbid
			WHERE subname = $1::text AND datname = current_database()`
		var id uint32
		if err := tx.QueryRow(ctx, find, subscription).Scan(&id); err != nil {
			return err
		}
		if _, err := postgres.LockMarks(ctx, tx, mark.FencesOf(s.Database(), id)); err != nil {
			return err
		}
		return postgres.DDL(ctx, tx, "ALTER SUBSCRIPTION "+postgres.Ident(subscription)+" SET ("+option+")")
	})
}

// foreignSQL selects why Healer must leave the setting alone, or an empty string. Patroni always writes its own value, even an
// empty one.
const foreignSQL = `SELECT to_jsonb(CASE
	WHEN EXISTS (SELECT FROM pg_stat_activity WHERE application_name LIKE 'Patroni%') THEN 'Patroni manages the server, and owns that setting'
	WHEN source = 'command line' THEN 'it is given on the server''s command line'
	WHEN current_setting('allow_alter_system', true) = 'off' THEN 'allow_alter_system is off'
	ELSE '' END) FROM pg_settings WHERE name = 'synchronous_standby_names'`

// StandbyNamesOwned returns why Healer cannot set a server's synchronous_standby_names; empty if no reason is found. strangers
// are the listed names that are not subscriptions of the mesh. Healer removes those only if it set the list itself.
func StandbyNamesOwned(ctx context.Context, s *postgres.Server, strangers []string) (why string, err error) {
	err = s.JSON(ctx, &why, foreignSQL)
	if err != nil || why != "" || len(strangers) == 0 {
		return why, err
	}
	if ours, err := SetsStandbyNames(ctx, s); ours || err != nil {
		return "", err
	}
	return "it lists " + strings.Join(strangers, ", ") + ", which is not a subscription of this cluster", nil
}

// SynchronousCommit returns the server-wide synchronous_commit; empty if a setting for the database or for Healer's role hides
// it.
func (s Server) SynchronousCommit(ctx context.Context) (value string, err error) {
	conn, err := s.asClient(ctx, s.Database(), "synchronous_commit")
	if err != nil {
		return "", err
	}
	defer postgres.Hangup(conn.PgConn())
	err = conn.QueryRow(ctx, `SELECT CASE WHEN source IN ('default', 'configuration file', 'command line') THEN setting ELSE '' END
		FROM pg_settings WHERE name = 'synchronous_commit'`).Scan(&value)
	return value, postgres.Wrap(s.Name(), err)
}
