package access

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/internal/codes"
	"healer/internal/rules/term"
	"healer/postgres"
)

const (
	// opener is the application_name of a session while it makes the server writable.
	opener     = "healer opening"
	openersSQL = `FROM pg_stat_activity WHERE application_name = '` + opener + `' AND datname = current_database() AND ` + mayEnd
	// patience is how long the clients of an unguarded primary get to apply a reload, which they do at their next statement.
	patience = time.Second
	// undoWithin limits the attempt to close a server again after its opening has failed.
	undoWithin = 2 * time.Second
)

// ErrNotElected is in the transient fault of a Writable that has changed nothing, because the node is no longer elected.
var ErrNotElected = errors.New("the server was not made writable, because the node is no longer the elected primary")

// Writable returns nil once new sessions can write. Call it regularly: it opens the server again after a crash or after somebody
// has closed it, and terminates the sessions that would stay read-only. gone are the process IDs of those that have ended since the
// last call. If nothing is to be done, the call costs one round trip.
//
// elected is asked before each opening, when the session for it can be seen. ReadOnly terminates such sessions, so an agent that
// stalls after the answer cannot open a server that its successor has closed. elected must not call the Switch.
func (w *Switch) Writable(ctx context.Context, elected func() bool) (gone []int, err error) {
	err = w.locked(ctx, func() error {
		g, err := w.glance(ctx, false)
		if err == nil {
			err = w.overridden(g, off)
		}
		if err == nil {
			err = w.ensure(ctx, g, off, func(g glance) error { return w.open(ctx, g, elected) })
		}
		if err == nil {
			w.elected, w.found = elected, false
		}
		untidy := w.tidy(ctx)
		gone, w.gone = w.gone, nil
		if err != nil {
			return err
		}
		return untidy
	})
	return gone, err
}

// Reload is the Reload that leaves a writable server writable, provided that the function last given to Writable still says that
// the node is elected. As always, Writable must be called afterwards.
func (w *Switch) Reload(ctx context.Context) error {
	return w.locked(ctx, func() error {
		if w.elected == nil || w.at.guarded {
			return PlainReload(w.server.Server)(ctx)
		}
		g, err := w.glance(ctx, false)
		if err != nil {
			return err
		}
		o := opening{Switch: w, glance: g, mustReload: true}
		err = o.run(ctx, w.elected)
		if errors.Is(err, ErrNotElected) {
			return PlainReload(w.server.Server)(ctx)
		}
		return err
	})
}

func (w *Switch) open(ctx context.Context, g glance, elected func() bool) (err error) {
	o := opening{Switch: w, glance: g}
	if w.at.value != on { // a failover does not wait for this
		o.before, err = w.server.look(ctx)
	}
	if err != nil {
		return err
	}
	return o.run(ctx, elected)
}

// opening is one attempt to make the server writable.
type opening struct {
	*Switch
	glance glance
	before view
	// mustReload is set if the reload is wanted for another setting.
	mustReload bool
	// written is set once the file may have been changed.
	written bool
}

func (o *opening) run(ctx context.Context, elected func() bool) error {
	err := onOneSession(ctx, o.server.Server, func(conn *pgx.Conn) error {
		if _, err := conn.Exec(ctx, "SET application_name = '"+opener+"'"); err != nil {
			return err
		}
		if !elected() {
			return codes.New("not_elected").On(o.server.Name()).Transient().Wrap(ErrNotElected)
		}
		if err := o.write(ctx, conn); err != nil {
			return err
		}
		return o.apply(ctx, conn)
	})
	if err != nil && o.written {
		o.found = o.found || !postgres.Is(err, codeVoid, "42501") // it may have been open for a moment
		o.undo(ctx)
	}
	return err
}

func (o *opening) write(ctx context.Context, conn *pgx.Conn) (err error) {
	if o.glance.Closed {
		_, err = conn.Exec(ctx, "SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin WHERE roname = $1", term.ClosedMark(o.server.Database()))
	}
	if err == nil && o.glance.guarded() {
		_, err = conn.Exec(ctx, "SELECT healer_ddl.renew_permit()")
	}
	if err == nil && (o.glance.guarded() || o.before.value != off) {
		o.written = true
		_, err = conn.Exec(ctx, alterSQL(o.glance, off))
	}
	return err
}

// apply reloads the file if that is needed, and checks the result.
func (o *opening) apply(ctx context.Context, conn *pgx.Conn) (err error) {
	reloaded := o.before.loaded
	var void error
	if o.before.value != off {
		reloaded, void = reload(ctx, o.server.Server, conn)
	}
	if void != nil && (o.mustReload || !postgres.Is(void, codeVoid)) {
		return void
	}
	v, err := o.server.look(ctx)
	if err != nil {
		return err
	}
	if void != nil && v.value != off { // a server that only the login trigger has closed needs no reload
		return void
	}
	if o.installed {
		var ended []int
		if err := conn.QueryRow(ctx, "SELECT healer_ddl.end_shut_out()").Scan(&ended); err != nil {
			return err
		}
		o.gone = append(o.gone, ended...)
	}
	o.reloaded = reloaded
	switch {
	case o.glance.guarded():
		o.restoreAt = time.Time{}
	case o.elected == nil: // the sessions so far have only connected to read
		o.restoreAt = time.Now()
	default:
		o.restoreAt = time.Now().Add(patience)
	}
	return o.arrive(o.glance, v, off)
}

// undo keeps a failed opening from taking effect at a later reload. If the server cannot be reached, the next call sees to that.
func (o *opening) undo(ctx context.Context) {
	if !o.mustReload {
		o.at = position{}
	}
	if o.glance.guarded() && o.glance.Trigger.Door == doorOpen {
		return // the file is as it was, and clients are at work
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoWithin)
	defer cancel()
	if err := o.server.Exec(ctx, alterSQL(o.glance, on)); err != nil {
		o.at = position{}
	}
}

// staleSQL selects the sessions that have had no statement since the reload at $1.
const staleSQL = `SELECT coalesce(jsonb_agg(pid), '[]') FROM (` + clientsSQL + `) clients WHERE coalesce(query_start, backend_start) <= $1::timestamptz`

// endStaleSQL terminates the idle sessions among $1, and selects the others.
const endStaleSQL = `SELECT coalesce(jsonb_agg(pid), '[]') FROM (SELECT * FROM (` + clientsSQL + `) clients WHERE pid = ANY ($1::int[]) AND ` + mayEnd + ` OFFSET 0) stale
	WHERE CASE WHEN state = 'idle' THEN NOT pg_terminate_backend(pid) ELSE true END`

// tidy finishes the opening of an unguarded server. A session that reads the file after it has on again stays read-only, so it is
// terminated when it is idle.
func (w *Switch) tidy(ctx context.Context) error {
	if err := w.restoreFile(ctx); err != nil || len(w.stale) == 0 {
		return err
	}
	var left []int
	if err := w.server.JSON(ctx, &left, endStaleSQL, w.stale); err != nil {
		return err
	}
	w.gone = append(w.gone, slices.DeleteFunc(w.stale, func(pid int) bool { return slices.Contains(left, pid) })...)
	w.stale = left
	return nil
}

// restoreFile sets the file back to on, once all sessions have reloaded it or the wait for that is over.
func (w *Switch) restoreFile(ctx context.Context) error {
	if w.restoreAt.IsZero() {
		return nil
	}
	var stale []int
	if err := w.server.JSON(ctx, &stale, staleSQL, w.reloaded); err != nil || len(stale) > 0 && time.Now().Before(w.restoreAt) {
		return err
	}
	if err := w.server.Exec(ctx, alterSQL(glance{}, on)); err != nil {
		return err
	}
	w.restoreAt, w.stale = time.Time{}, stale
	return nil
}
