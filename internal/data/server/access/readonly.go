package access

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/internal/primary/term"
	"healer/postgres"
)

// Switch makes a server read-only or writable for clients. It is not safe for concurrent use.
//
// A server must start read-only, because it may have been deposed while it was down. So postgresql.auto.conf always has
// default_transaction_read_only = on, and a server is writable only in memory: Switch writes off, reloads, and then writes on
// again without a reload. A reload by anybody else therefore makes the server read-only until Writable is called again.
type Switch struct {
	server Server
	conn   *pgx.Conn
	// readOnly is the value that was last set. loaded is conn's pg_conf_load_time() at that point; zero if nothing was set.
	readOnly bool
	loaded   time.Time
	// fileOffSince is when the setting in postgresql.auto.conf was changed to off; zero while it is on.
	fileOffSince time.Time
	// stale are the process IDs of sessions that had not reloaded the value off when the file was changed back to on.
	stale []int
}

// Switch returns a Switch for the server. The caller must close it.
func (s Server) Switch() *Switch { return &Switch{server: s} }

// Close ends the Switch's session, and leaves the server as it is.
func (w *Switch) Close() {
	if w.conn != nil {
		postgres.Hangup(w.conn.PgConn())
	}
	w.conn, w.loaded = nil, time.Time{}
}

// ReadOnly returns once every new transaction is read-only by default. If that is already so, it costs one short query.
func (w *Switch) ReadOnly(ctx context.Context) error {
	return w.closeAfter(w.makeReadOnly(ctx))
}

// IsReadOnly reports whether the last call left the server read-only.
func (w *Switch) IsReadOnly() bool { return w.readOnly && !w.loaded.IsZero() }

func (w *Switch) makeReadOnly(ctx context.Context) error {
	if holds, err := w.holds(ctx, true); holds || err != nil {
		return err
	}
	if err := w.load(ctx, true); err != nil {
		return err
	}
	w.fileOffSince, w.stale = time.Time{}, nil
	return nil
}

// Writable returns once new sessions can write. An existing session reloads the configuration only at its next statement, and is
// given patience to run one. Sessions that take longer would stay read-only, so they are terminated when they are idle. Call
// Writable regularly, both for this and to undo reloads by others. gone are the process IDs of such sessions that have ended
// since the last call.
func (w *Switch) Writable(ctx context.Context, patience time.Duration) (gone []int, err error) {
	if err = w.makeWritable(ctx, patience); err != nil || len(w.stale) == 0 {
		return nil, w.closeAfter(err)
	}
	var left []int
	if err := w.server.JSON(ctx, &left, endStaleSQL, w.stale); err != nil {
		return nil, w.closeAfter(err)
	}
	gone, w.stale = slices.DeleteFunc(w.stale, func(pid int) bool { return slices.Contains(left, pid) }), left
	return gone, nil
}

func (w *Switch) makeWritable(ctx context.Context, patience time.Duration) error {
	holds, err := w.holds(ctx, false)
	if err == nil && !holds {
		w.fileOffSince = time.Now()
		err = w.load(ctx, false)
	}
	if err == nil && !w.fileOffSince.IsZero() {
		err = w.restoreFile(ctx, time.Since(w.fileOffSince) >= patience)
	}
	return err
}

// closeAfter discards the cached state after an error, because the server may be restarting.
func (w *Switch) closeAfter(err error) error {
	if err != nil {
		w.Close()
	}
	return postgres.Wrap(w.server.Name(), err)
}

// holds reports whether readOnly is the value that was last set, and the server has not reloaded its configuration since.
func (w *Switch) holds(ctx context.Context, readOnly bool) (_ bool, err error) {
	if w.conn == nil {
		if w.conn, err = w.server.asClient(ctx, setting); err != nil {
			return false, err
		}
	}
	loaded, err := w.loadTime(ctx)
	return w.readOnly == readOnly && loaded.Equal(w.loaded), err
}

func (w *Switch) loadTime(ctx context.Context) (at time.Time, err error) {
	err = w.conn.QueryRow(ctx, "SELECT pg_conf_load_time()").Scan(&at)
	return at, err
}

// loadedSQL selects whether the server-wide value is $2. It is false if a role or database setting hides that value.
const loadedSQL = `SELECT setting::boolean = $2 AND source IN ('default', 'configuration file'), pg_conf_load_time() FROM pg_settings WHERE name = $1`

// load writes the setting and reloads the configuration, unless the server already has that value.
func (w *Switch) load(ctx context.Context, readOnly bool) error {
	var has bool
	var before time.Time
	if err := w.conn.QueryRow(ctx, loadedSQL, setting, readOnly).Scan(&has, &before); err != nil {
		return err
	}
	name := term.ReadOnlyMark(w.server.Database())
	if _, err := w.server.MarkFirst(ctx, name, name); err != nil {
		return err
	}
	if w.readOnly, w.loaded = readOnly, before; has {
		w.fileOffSince = time.Time{}
		return w.write(ctx, true)
	}
	if err := w.write(ctx, readOnly); err != nil {
		return err
	}
	return w.reload(ctx)
}

func (w *Switch) reloadWritable(ctx context.Context) error {
	w.fileOffSince = time.Now()
	if err := w.write(ctx, false); err != nil {
		return err
	}
	return w.reload(ctx)
}

func (w *Switch) write(ctx context.Context, readOnly bool) error {
	return w.server.Exec(ctx, "ALTER SYSTEM SET "+setting+" = "+map[bool]string{true: "on", false: "off"}[readOnly])
}

// reload returns once the postmaster has reloaded the configuration files and signalled the sessions.
func (w *Switch) reload(ctx context.Context) error {
	err := w.server.Exec(ctx, "SELECT pg_reload_conf()")
	for before := w.loaded; err == nil; err = postgres.Pause(ctx, poll) {
		if w.loaded, err = w.loadTime(ctx); err != nil || !w.loaded.Equal(before) {
			break
		}
	}
	return err
}

// staleSQL selects the sessions that have had no statement since the reload at $1.
const staleSQL = `SELECT coalesce(jsonb_agg(pid), '[]') FROM (` + clientsSQL + `) clients WHERE coalesce(query_start, backend_start) <= $1::timestamptz`

// endStaleSQL terminates the idle sessions among $1, and selects the others.
const endStaleSQL = `SELECT coalesce(jsonb_agg(pid), '[]') FROM (SELECT * FROM (` + clientsSQL + `) clients WHERE pid = ANY ($1::int[]) AND ` + mayEnd + ` OFFSET 0) stale
	WHERE CASE WHEN state = 'idle' THEN NOT pg_terminate_backend(pid) ELSE true END`

// restoreFile sets the file back to on, once all sessions have reloaded it or the wait for that is overdue.
func (w *Switch) restoreFile(ctx context.Context, overdue bool) error {
	var stale []int
	if err := w.server.JSON(ctx, &stale, staleSQL, w.loaded); err != nil || len(stale) > 0 && !overdue {
		return err
	}
	if err := w.write(ctx, true); err != nil {
		return err
	}
	w.fileOffSince, w.stale = time.Time{}, stale
	return nil
}

// Switched reports whether a Switch has changed the server's setting and Release has not been called since.
func Switched(ctx context.Context, s *postgres.Server) (bool, error) {
	var marks []string
	err := s.JSON(ctx, &marks, "SELECT "+postgres.MarksJSON)
	return slices.Contains(marks, term.ReadOnlyMark(s.Database())), err
}

// Release undoes the setting of a Switch, if there is one. It is idempotent.
func Release(ctx context.Context, s *postgres.Server) error {
	if switched, err := Switched(ctx, s); !switched {
		return err
	}
	for _, sql := range []string{"ALTER SYSTEM RESET " + setting, "SELECT pg_reload_conf()"} {
		if err := s.Exec(ctx, sql); err != nil {
			return err
		}
	}
	return dropMark(ctx, s, term.ReadOnlyMark(s.Database()))
}

func dropMark(ctx context.Context, s *postgres.Server, name string) error {
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		have, err := postgres.LockMarks(ctx, tx, name)
		if err != nil || len(have) == 0 {
			return err
		}
		return postgres.DropMark(ctx, tx, name)
	})
}
