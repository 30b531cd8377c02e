package access

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/server/wal"
	"healer/internal/rules/quorum"
	"healer/postgres"
	"healer/topology"
)

// Logical decoding reads the catalogs. A transaction that has locked one, as VACUUM FULL does, keeps the lock while its commit waits
// for confirmation, so that is never sent. No new session can use the database then either.

const (
	// lookLimit is how long a query may take before the database counts as locked.
	lookLimit = time.Second
	// vouchFor is the time in which a commit begins to wait, or notices a confirmation.
	vouchFor = 100 * time.Millisecond
)

const sendersBlockedSQL = `SELECT to_jsonb(EXISTS (SELECT FROM pg_stat_get_activity(NULL) sender, unnest(pg_blocking_pids(sender.pid)) blocker, pg_stat_get_activity(blocker) b
	WHERE sender.backend_type = 'walsender' AND sender.wait_event_type = 'Lock' AND b.wait_event = 'SyncRep'))`

// endCommitsSQL signals the sessions that may have committed by the time $1 and are not confirmed, and selects them and those that it may
// not signal. It spares the statements that change no row, and so need no confirmation.
const endCommitsSQL = `SELECT array_agg(pid), array_agg(pid) FILTER (WHERE signalled IS NULL) FROM (
	SELECT pid, CASE WHEN ` + mayEnd + ` THEN pg_terminate_backend(pid) END AS signalled FROM pg_stat_activity
	WHERE backend_type = 'client backend' AND NOT ` + ofHealer + ` AND coalesce(query_start <= $1, true)
		AND (wait_event = 'SyncRep' OR pg_xact_commit_timestamp(backend_xid) IS NOT NULL OR state = 'active' AND query ~* '^\s*commit\s+prepared')
		AND query !~* '^\s*(vacuum\M|(cluster|reindex)\M[^;]{0,250};?\s*$)' OFFSET 0) committing`

// FreeSenders ends such a deadlock, from the database postgres. It terminates the sessions whose commits wait, except for VACUUM, CLUSTER
// and REINDEX. These it confirms itself, so they go on even if Healer's role may not signal them. It calls freed each time.
func (s Server) FreeSenders(ctx context.Context, freed func(ended []int)) error {
	looking, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	var blocked bool
	if err := s.JSON(looking, &blocked, sendersBlockedSQL); !blocked && looking.Err() == nil {
		return err
	}
	conn, err := s.asClient(ctx, s.otherDatabase(), setting)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn.PgConn())
	for last := time.Now(); err == nil && time.Since(last) < lookLimit; { // VACUUM FULL goes on to the next catalog
		err = errors.Join(postgres.Pause(ctx, vouchFor), conn.QueryRow(ctx, sendersBlockedSQL).Scan(&blocked))
		if err == nil && blocked {
			err = s.release(ctx, conn, freed)
			last = time.Now()
		}
	}
	return postgres.Wrap(s.Name(), err)
}

func (s Server) otherDatabase() string {
	if s.Database() == "postgres" {
		return "template1"
	}
	return "postgres"
}

func (s Server) release(ctx context.Context, conn *pgx.Conn, freed func(ended []int)) error {
	var lsn uint64
	var now time.Time
	var names string
	err := conn.QueryRow(ctx, "SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint, clock_timestamp(), current_setting('synchronous_standby_names')").Scan(&lsn, &now, &names)
	if err != nil {
		return err
	}
	ended, err := s.endCommits(ctx, conn, now)
	if err != nil {
		return err
	}
	defer freed(ended)
	return s.vouch(ctx, quorum.Parse(names), topology.LSN(lsn))
}

func (s Server) endCommits(ctx context.Context, conn *pgx.Conn, before time.Time) (ended []int, _ error) {
	for {
		var left, spared []int
		if err := errors.Join(postgres.Pause(ctx, vouchFor), conn.QueryRow(ctx, endCommitsSQL, before).Scan(&left, &spared)); err != nil || len(left) == 0 {
			return ended, err
		}
		if len(spared) > 0 {
			return ended, codes.New(CodeSessionsRemain).On(s.Name()).
				Remedyf("as a superuser in the database %s, for each of them: SELECT pg_terminate_backend(%d)",
					s.otherDatabase(), spared[0]).
				Errorf("walsenders are blocked by a commit that waits for synchronous replication; the sessions with "+
					"PIDs %v must end to clear this deadlock, but Healer's role may not terminate them", spared)
		}
		ended = append(ended, left...)
	}
}

// vouch opens as many connections as a commit waits for.
func (s Server) vouch(ctx context.Context, names quorum.Names, lsn topology.LSN) error {
	source, err := s.source(s.otherDatabase())
	if err != nil {
		return err
	}
	conns := make([]*pgconn.PgConn, names.Needed)
	for i := range conns {
		cfg := source.Config(ctx, leaving(setting))
		cfg.RuntimeParams["replication"] = "database"
		conns[i], err = pgconn.ConnectConfig(ctx, cfg)
		if err != nil {
			return err
		}
		defer postgres.Hangup(conns[i])
	}
	ctx, cancel := context.WithTimeout(ctx, vouchFor)
	defer cancel()
	err = parallel.Each(conns, func(_ int, conn *pgconn.PgConn) error { return wal.Vouch(ctx, conn, names.List[0], lsn) })
	if ctx.Err() != nil {
		return nil
	}
	return err
}
