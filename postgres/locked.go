package postgres

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/topology"
)

// CodeLocked is the fault code for a statement that timed out waiting for a lock on a table.
const CodeLocked = "table_locked"

// blockerPoll is how often the blockers of a waiting statement are read.
const blockerPoll = 500 * time.Millisecond

// JSONOfTables is like JSON, for queries that lock users' tables, as the views and functions that read table definitions do. It
// keeps a DDL transaction that somebody has left open from blocking the caller: after waiting two seconds (LockWait), it returns
// a transient fault with CodeLocked. The fault names the table and the session that holds the lock.
func (s *Server) JSONOfTables(ctx context.Context, into any, sql string, args ...any) error {
	queries := []Query{waitingBriefly(), {SQL: sql, Args: args, Into: into}}
	return s.use(ctx, func(c *pgx.Conn) error {
		whom := s.blocking(ctx, c.PgConn().PID())
		answers, err := s.send(ctx, c, queries)
		held := whom()
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == "55P03" {
			return held.fault(s.name, err)
		}
		if err != nil {
			return err
		}
		return decode(queries, answers)
	})
}

// blockers is what a session waits for, and the sessions that block it.
type blockers struct {
	Table string `json:"table"`
	By    []struct {
		PID         int    `json:"pid"`
		Role        string `json:"role"`
		Application string `json:"application"`
		State       string `json:"state"`
		Query       string `json:"query"`
	} `json:"by"`
}

const blockersSQL = `SELECT jsonb_build_object(
	'table', coalesce((SELECT n.nspname || '.' || c.relname FROM pg_locks l
		JOIN pg_class c ON c.oid = l.relation JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE l.pid = $1 AND (NOT l.granted OR l.locktype = 'tuple') LIMIT 1), ''),
	'by', coalesce((SELECT jsonb_agg(jsonb_build_object('pid', b.pid, 'role', coalesce(a.usename, ''),
			'application', coalesce(a.application_name, ''), 'state', coalesce(a.state, ''), 'query', left(coalesce(a.query, ''), 100)) ORDER BY b.pid)
		FROM (SELECT DISTINCT unnest(pg_blocking_pids($1))) AS b(pid) LEFT JOIN pg_stat_activity a ON a.pid = b.pid), '[]'))`

// blocking starts polling, on another connection, for the sessions that block the given process. The returned function stops the
// polling and returns the last blockers found.
func (s *Server) blocking(ctx context.Context, pid uint32) func() blockers {
	ctx, cancel := context.WithCancel(ctx)
	var last blockers
	var asking sync.WaitGroup
	asking.Go(func() {
		tick := time.NewTicker(blockerPoll)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
			var now blockers
			if s.JSON(ctx, &now, blockersSQL, int64(pid)) == nil && len(now.By) > 0 {
				last = now
			}
		}
	})
	return func() blockers {
		cancel()
		asking.Wait()
		return last
	}
}

// fault names the sessions that hold the lock.
func (h blockers) fault(node string, err error) *topology.Fault {
	f := codes.New(CodeLocked).On(node).Transient().
		Remedyf("on %s: SELECT pid, pg_blocking_pids(pid) FROM pg_locks WHERE NOT granted shows who holds the lock; "+
			"terminate that session, or wait for it", node).
		Errorf("a table on %s is locked: %w", node, err)
	if len(h.By) == 0 {
		return f
	}
	held, remedy := h.describe(node)
	f.Err, f.Hint = fmt.Errorf("%s: %w", held, err), remedy
	return f
}

// LockCause names the lock for which a process waits, and its holder; false if it waits for none.
func (s *Server) LockCause(ctx context.Context, pid int) (topology.Cause, bool) {
	var h blockers
	if s.JSON(ctx, &h, blockersSQL, int64(pid)) != nil || len(h.By) == 0 {
		return topology.Cause{}, false
	}
	c := topology.Cause{Kind: topology.CauseLock, Table: h.Table, PID: h.By[0].PID}
	c.Detail, c.Remedy = h.describe(s.name)
	return c, true
}

// describe returns a message that says which sessions hold which lock, and advice on how to release it.
func (h blockers) describe(node string) (held, remedy string) {
	var who, ends []string
	for _, b := range h.By {
		if b.PID == 0 { // pg_blocking_pids returns 0 for these
			who = append(who, "a prepared transaction")
			ends = append(ends, "SELECT gid FROM pg_prepared_xacts, and COMMIT or ROLLBACK PREPARED it")
			continue
		}
		who = append(who, fmt.Sprintf("session %d (role %q, application %q, %s: %s)", b.PID, b.Role, b.Application, b.State, oneLine(b.Query)))
		ends = append(ends, fmt.Sprintf("SELECT pg_terminate_backend(%d)", b.PID))
	}
	what := "table " + h.Table
	if h.Table == "" {
		what = "a row"
	}
	return fmt.Sprintf("%s on %s is locked by %s", what, node, strings.Join(who, " and ")), "wait until the lock is released, or run on " + node + ": " +
		strings.Join(ends, "; ")
}

// waiting is a session that waits, and those that block it.
type waiting struct {
	PID  int    `json:"pid"`
	Kind string `json:"kind"`
	blockers
}

// waitingSQL selects, among Healer's own sessions (recognised by role and application name) and the apply workers, the one that
// has waited longest for a lock held by any other session. Advisory locks are ignored, because only Healer uses them.
//
// A session that waits for a row is really waiting for the transaction that wrote the row. It holds a tuple lock meanwhile, which
// identifies the table.
const waitingSQL = `WITH own AS (
		SELECT pid, backend_type, backend_type LIKE 'logical replication%' AS worker FROM pg_stat_activity
		WHERE datname = current_database() AND pid <> pg_backend_pid() AND (backend_type LIKE 'logical replication%'
			OR usename = current_user AND application_name = current_setting('application_name'))
	)
	SELECT coalesce((
		SELECT jsonb_build_object('pid', o.pid, 'kind', CASE WHEN o.worker THEN 'the worker that applies what other nodes send' ELSE 'Healer' END,
			'table', coalesce((SELECT n.nspname || '.' || c.relname FROM pg_locks t
				JOIN pg_class c ON c.oid = t.relation JOIN pg_namespace n ON n.oid = c.relnamespace
				WHERE t.pid = o.pid AND (NOT t.granted OR t.locktype = 'tuple') LIMIT 1), ''),
			'by', b.by)
		FROM own o JOIN pg_locks l ON l.pid = o.pid AND NOT l.granted AND l.locktype <> 'advisory'
		CROSS JOIN LATERAL (SELECT jsonb_agg(jsonb_build_object('pid', p.pid, 'role', coalesce(a.usename, ''),
				'application', coalesce(a.application_name, ''), 'state', coalesce(a.state, ''), 'query', left(coalesce(a.query, ''), 100)) ORDER BY p.pid) AS by
			FROM (SELECT DISTINCT unnest(pg_blocking_pids(o.pid))) AS p(pid) LEFT JOIN pg_stat_activity a ON a.pid = p.pid
			WHERE p.pid NOT IN (SELECT pid FROM own)) b
		WHERE l.waitstart < clock_timestamp() - interval '2 seconds' AND b.by IS NOT NULL
		ORDER BY l.waitstart LIMIT 1), 'null')`

// Waiting returns a fault with CodeLocked if Healer or an apply worker has waited two seconds for a lock held by another client's
// session, and nil otherwise. The fault names that session. Nothing is cancelled: the waiting session continues when the lock is
// released.
func (s *Server) Waiting(ctx context.Context) (*topology.Fault, error) {
	var w *waiting
	if err := s.JSON(ctx, &w, waitingSQL); err != nil || w == nil {
		return nil, err
	}
	return w.fault(s.name, fmt.Errorf("session %d (%s) has been waiting for that table lock for two seconds or more", w.PID, w.Kind)), nil
}

// oneLine puts a statement on one line.
func oneLine(sql string) string { return strings.Join(strings.Fields(sql), " ") }
