package access

import (
	"context"
	"strings"
	"time"

	"healer/internal/rules/term"
	"healer/postgres"
)

// ReadOnly returns nil once new sessions are read-only by default, also after a restart. Existing sessions follow at their next
// transaction, unless the server applies no reload and only the login trigger has closed it. So end them if was is set, which says
// that the server was found writable. If nothing is to be done, the call costs one round trip.
func (w *Switch) ReadOnly(ctx context.Context) (was bool, err error) {
	err = w.locked(ctx, func() error {
		w.elected, w.restoreAt, w.stale = nil, time.Time{}, nil
		g, err := w.glance(ctx, true)
		if err == nil {
			err = w.ensure(ctx, g, on, func(g glance) error { return w.close(ctx, g) })
		}
		was = w.found
		if err != nil {
			return err
		}
		w.found = false
		return w.overridden(g, on)
	})
	return was, err
}

func (w *Switch) close(ctx context.Context, g glance) error {
	if err := w.server.endOpeners(ctx); err != nil {
		return err
	}
	// The file comes first, so that no reload can open the server after it was seen to be read-only.
	unwritten := w.server.Exec(ctx, alterSQL(g, on))
	v, err := w.server.look(ctx)
	if err != nil {
		return err
	}
	w.found = w.found || w.wasOpen(g, v)
	if diskFails(unwritten) {
		return w.closeWithoutFile(ctx, g, v, unwritten)
	}
	if unwritten != nil {
		return unwritten
	}
	if v.value != on {
		v, err = w.reloadClosed(ctx, g, v)
	}
	if err == nil && v.value == "" && !g.guarded() && !g.Closed {
		name := term.ClosedMark(w.server.Database())
		_, err = w.server.MarkFirst(ctx, name, name)
	}
	if err != nil {
		return err
	}
	return w.arrive(g, v, on)
}

// closeWithoutFile closes a server whose disk is full, because no successor serves until then. The next call tries the file again.
func (w *Switch) closeWithoutFile(ctx context.Context, g glance, v view, unwritten error) (err error) {
	w.at = position{}
	if g.guarded() && g.Trigger.Door != "" {
		return w.server.Exec(ctx, "SELECT healer_ddl.revoke_permit()")
	}
	if v.value != on { // the file of an unguarded primary has on already
		v, err = w.reloadClosed(ctx, g, v)
	}
	if err == nil && v.value == off {
		return unwritten
	}
	return err
}

func diskFails(err error) bool {
	pg := refusal(err)
	return pg != nil && (pg.Code == "53100" || strings.HasPrefix(pg.Code, "58"))
}

// wasOpen reports whether clients could write before the file was changed. In doubt they could.
func (w *Switch) wasOpen(g glance, v view) bool {
	switch {
	case v.value == on:
		return w.at.value == off // a reload by somebody else has closed it under its clients
	case g.guarded() && g.Trigger.Door != "":
		return v.fixed || g.Opening || g.Trigger.Door != doorClosed
	}
	return v.value == off || !g.Closed
}

// reloadClosed applies the file, and returns what new sessions get then.
func (w *Switch) reloadClosed(ctx context.Context, g glance, before view) (view, error) {
	err := PlainReload(w.server.Server)(ctx)
	if postgres.Is(err, codeVoid) && g.guarded() && !before.fixed {
		now, unread := w.glance(ctx, false)
		if unread != nil || now.guarded() && now.Trigger.Door == doorClosed {
			return view{value: on}, unread
		}
	}
	if err != nil {
		return before, err
	}
	return w.server.look(ctx)
}

// endOpeners terminates the sessions in which agents are making the server writable, and waits until they are gone.
func (s Server) endOpeners(ctx context.Context) error {
	for {
		var ending int
		err := s.JSON(ctx, &ending, "SELECT to_jsonb(count(pg_terminate_backend(pid))) "+openersSQL)
		if err != nil || ending == 0 {
			return err
		}
		if err := postgres.Pause(ctx, poll); err != nil {
			return err
		}
	}
}
