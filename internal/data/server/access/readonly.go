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
// A server has to start read-only, because it may have been deposed while it was down. So postgresql.auto.conf always
// says on, and a server is writable only in memory: it loads off, and then the file is changed back without a reload.
// Somebody else's reload therefore makes it read-only, until Writable is called again.
type Switch struct {
	server Server
	conn   *pgx.Conn
	// readOnly is what was last set, and loaded is when conn had read the files by then; zero if nothing was set.
	readOnly bool
	loaded   time.Time
	// unarmed is since when the file says off; zero if it does not.
	unarmed time.Time
	// stale are the process ids of sessions that had not loaded off by the time that the file was changed back.
	stale []int
}

// Switch returns the server's. It has to be closed.
func (s Server) Switch() *Switch { return &Switch{server: s} }

// Close ends its session, and leaves the server as it is.
func (w *Switch) Close() {
	if w.conn != nil {
		postgres.Hangup(w.conn.PgConn())
	}
	w.conn, w.loaded = nil, time.Time{}
}

// ReadOnly returns when each transaction that begins is read-only by default. It costs one short query if that is so already.
func (w *Switch) ReadOnly(ctx context.Context) error {
	return w.closeAfter(w.makeReadOnly(ctx))
}

// IsReadOnly reports whether the last call has made it so.
func (w *Switch) IsReadOnly() bool { return w.readOnly && !w.loaded.IsZero() }

func (w *Switch) makeReadOnly(ctx context.Context) error {
	if holds, err := w.holds(ctx, true); holds || err != nil {
		return err
	}
	if err := w.load(ctx, true); err != nil {
		return err
	}
	w.unarmed, w.stale = time.Time{}, nil
	return nil
}

// Writable returns when new sessions can write. A session reads the files only at its next statement, so older ones
// get that much time for one. Those that take longer would stay read-only, and are ended when they are idle. Call it
// again and again for that, and because of reloads. gone are the process ids of such sessions that are gone since.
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
		w.unarmed = time.Now()
		err = w.load(ctx, false)
	}
	if err == nil && !w.unarmed.IsZero() {
		err = w.arm(ctx, time.Since(w.unarmed) >= patience)
	}
	return err
}

// closeAfter forgets what is known of a server that has failed: it may start again.
func (w *Switch) closeAfter(err error) error {
	if err != nil {
		w.Close()
	}
	return postgres.Wrap(w.server.Name(), err)
}

// holds reports whether the server is as it was last set to be, and has not read its files since.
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

// loadedSQL selects whether the server's own value is $2. That of a role or a database hides it.
const loadedSQL = `SELECT setting::boolean = $2 AND source IN ('default', 'configuration file'), pg_conf_load_time() FROM pg_settings WHERE name = $1`

// load writes the setting, and has the server load it unless it has that value.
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
		w.unarmed = time.Time{}
		return w.write(ctx, true)
	}
	if err := w.write(ctx, readOnly); err != nil {
		return err
	}
	return w.reload(ctx)
}

func (w *Switch) reloadWritable(ctx context.Context) error {
	w.unarmed = time.Now()
	if err := w.write(ctx, false); err != nil {
		return err
	}
	return w.reload(ctx)
}

func (w *Switch) write(ctx context.Context, readOnly bool) error {
	return w.server.Exec(ctx, "ALTER SYSTEM SET "+setting+" = "+map[bool]string{true: "on", false: "off"}[readOnly])
}

// reload returns when the postmaster has read the files, and has told the sessions to.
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

// endStaleSQL ends those of the sessions $1 that are idle, and selects the others.
const endStaleSQL = `SELECT coalesce(jsonb_agg(pid), '[]') FROM (SELECT * FROM (` + clientsSQL + `) clients WHERE pid = ANY ($1::int[]) AND ` + mayEnd + ` OFFSET 0) stale
	WHERE CASE WHEN state = 'idle' THEN NOT pg_terminate_backend(pid) ELSE true END`

// arm changes the file back, once all sessions have read it or the time for that is over.
func (w *Switch) arm(ctx context.Context, overdue bool) error {
	var stale []int
	if err := w.server.JSON(ctx, &stale, staleSQL, w.loaded); err != nil || len(stale) > 0 && !overdue {
		return err
	}
	if err := w.write(ctx, true); err != nil {
		return err
	}
	w.unarmed, w.stale = time.Time{}, stale
	return nil
}

// Switched reports whether a Switch has ever set the server, and nobody has released it since.
func Switched(ctx context.Context, s *postgres.Server) (bool, error) {
	var marks []string
	err := s.JSON(ctx, &marks, "SELECT "+postgres.MarksJSON)
	return slices.Contains(marks, term.ReadOnlyMark(s.Database())), err
}

// Release takes back what a Switch has set, if one has. It can be repeated.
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
