package access

import (
	"context"
	"errors"
	"slices"
	"time"

	"healer/internal/codes"
	"healer/internal/rules/term"
	"healer/postgres"
	"healer/topology"
)

// The values of the setting, as the server shows them.
const (
	on  = "on"
	off = "off"
)

const (
	// retryAfter is how long a permanent fault is repeated without another attempt, because each attempt adds to the server's log.
	retryAfter = time.Second
	// sessionsKept limits position.sessions, which would grow with each session that the pool replaces.
	sessionsKept = 64
)

// Switch makes a server read-only or writable for clients. It is safe for concurrent use, and keeps no session. Keep one for each
// server: only a Switch that has seen the server before can tell with one query that nothing has changed.
//
// A server must come back read-only, because it may have been deposed while it was down. There are two ways to ensure that:
//
//   - If the server is guarded by the login trigger (88-login.sql in package journal), postgresql.auto.conf has the value that is
//     in effect. The trigger makes new sessions read-only unless Writable has run since the server started or crashed.
//   - Otherwise that file has on, and a server is writable only in memory: Switch writes off, reloads, and then writes on again. A
//     reload by anybody else makes the server read-only until Writable is called, and a crash that the postmaster survives leaves
//     it writable.
type Switch struct {
	server Server
	// turn is a lock for the other fields, whose wait a context can end.
	turn chan struct{}

	at position
	// installed is the last glance.Installed.
	installed bool
	// found is set from when the server is found writable until ReadOnly has succeeded.
	found bool
	// missed is set if the last change was not in effect afterwards.
	missed bool
	failed failure
	// elected is the argument of the last successful Writable; nil if ReadOnly was called since.
	elected func() bool
	// restoreAt is when the file of an unguarded server gets on again at the latest; zero if it has that value. Until then,
	// sessions have time to apply the reload at reloaded.
	restoreAt, reloaded time.Time
	// stale are the process IDs of the sessions that did not. gone are those of ended sessions that Writable has yet to return.
	stale, gone []int
}

// position is the value that the server was last seen to have, and how to tell that it still has it.
type position struct {
	// value is empty if it is not known.
	value   string
	guarded bool
	// started and loaded are the postmaster's times. sessions has the load times of the pool's sessions, which all differ.
	started, loaded time.Time
	sessions        map[int]time.Time
}

// failure is a permanent fault of an attempt to give the setting a value.
type failure struct {
	value string
	at    time.Time
	err   error
}

// Switch returns a Switch for the server.
func (s Server) Switch() *Switch { return &Switch{server: s, turn: make(chan struct{}, 1)} }

// Close waits for a call in progress, and leaves the server as it is.
func (w *Switch) Close() {
	w.turn <- struct{}{}
	<-w.turn
}

func (w *Switch) locked(ctx context.Context, do func() error) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case w.turn <- struct{}{}:
	}
	defer func() { <-w.turn }()
	return postgres.Wrap(w.server.Name(), do())
}

// ensure calls change unless the server has the value.
func (w *Switch) ensure(ctx context.Context, g glance, value string, change func(glance) error) error {
	holds, err := w.holds(ctx, g, value)
	if holds || err != nil {
		return err
	}
	if w.failed.value == value && time.Since(w.failed.at) < retryAfter {
		return w.failed.err
	}
	g, err = w.fit(ctx, g)
	if err == nil {
		err = postgres.Wrap(w.server.Name(), change(g))
	}
	w.failed = failure{}
	if err != nil {
		w.at = position{}
	}
	if err != nil && ctx.Err() == nil && topology.ClassOf(err) == topology.Permanent {
		w.failed = failure{value, time.Now(), err}
	}
	return err
}

// holds reports whether the server still has the value. It opens a session only if the server may have reloaded its files.
func (w *Switch) holds(ctx context.Context, g glance, value string) (bool, error) {
	door := map[string]string{on: doorClosed, off: doorOpen}[value]
	if w.at.value != value || !g.fitted() || g.Opening || !g.Started.Equal(w.at.started) || g.guarded() != w.at.guarded || g.guarded() && g.Trigger.Door != door {
		return false, nil
	}
	before, met := w.at.sessions[g.PID]
	if before.Equal(g.Loaded) || g.Trigger.Door == doorClosed && g.guarded() {
		return true, nil
	}
	v, err := w.server.look(ctx)
	var holds bool
	switch {
	case err != nil:
		return false, err
	case g.guarded():
		holds = v.value != on
	case v.loaded.IsZero():
		holds = !met // a session that was idle applies the Switch's own reload late
	default:
		holds = v.loaded.Equal(w.at.loaded)
	}
	if len(w.at.sessions) > sessionsKept {
		clear(w.at.sessions)
	}
	if holds {
		w.at.sessions[g.PID] = g.Loaded
	}
	return holds, nil
}

// fit records that Healer manages the setting, and creates or drops the login trigger. If the server refuses the trigger, the
// switch works without it.
func (w *Switch) fit(ctx context.Context, g glance) (_ glance, err error) {
	if !g.Marked {
		name := term.ReadOnlyMark(w.server.Database())
		_, err = w.server.MarkFirst(ctx, name, name)
		if err == nil {
			g, err = w.glance(ctx, false)
		}
	}
	if err != nil || g.fitted() {
		return g, err
	}
	err = fitTrigger(ctx, w.server.Server)
	if err != nil && refusal(err) == nil {
		return g, err
	}
	return w.glance(ctx, false)
}

// fitTrigger creates or drops the login trigger. The first login after a drop clears pg_database.dathasloginevt. That must not be
// left to a physical standby, which cannot do it.
func fitTrigger(ctx context.Context, s *postgres.Server) error {
	err := s.Exec(ctx, "SELECT healer_ddl.fit_login_trigger()")
	if err == nil {
		_ = knock(ctx, s) // any other login does as well
	}
	return err
}

// alterSQL writes the value to postgresql.auto.conf, on a guarded server in the spelling that the login trigger obeys.
func alterSQL(g glance, value string) string {
	if g.guarded() {
		value = map[string]string{on: "yes", off: "no"}[value]
	}
	return "ALTER SYSTEM SET " + setting + " = '" + value + "'"
}

// arrive records that the server has the value, unless v, which was taken after the change, contradicts that. Where the value is
// hidden, the evidence is that the server has applied a file that had it.
func (w *Switch) arrive(g glance, v view, value string) error {
	again := w.missed
	w.missed = v.value != "" && v.value != value
	switch {
	case !w.missed:
		w.at = position{value: value, guarded: g.guarded(), started: g.Started, loaded: v.loaded, sessions: map[int]time.Time{}}
		return nil
	case v.fixed || again:
		return codes.New("read_only_unset").On(w.server.Name()).
			Remedy("remove the setting from the command line and restart the server, or stop that program").
			Errorf("%s is still %s after a reload: either the server's command line overrides postgresql.conf, "+
				"or another program sets it back", setting, v.value)
	}
	return codes.New("read_only_unset").On(w.server.Name()).Transient().
		Errorf("somebody else has changed %s at the same time", setting)
}

// overridden returns a fault if the database's own setting keeps clients from getting the value.
func (w *Switch) overridden(g glance, value string) error {
	if g.Override == nil || *g.Override == (value == on) {
		return nil
	}
	return codes.New("read_only_unset").On(w.server.Name()).
		Remedyf("on %s: BEGIN READ WRITE; ALTER DATABASE %s RESET %[3]s; ALTER ROLE ALL RESET %[3]s; COMMIT",
			w.server.Name(), postgres.Ident(w.server.Database()), setting).
		Errorf("%s cannot be turned %s: the database has its own value, which overrides postgresql.conf",
			setting, value)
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
	if err := s.Exec(ctx, "ALTER SYSTEM RESET "+setting); err != nil {
		return err
	}
	if err := PlainReload(s)(ctx); err != nil {
		return err
	}
	for _, name := range []string{term.ClosedMark(s.Database()), term.ReadOnlyMark(s.Database())} {
		if err := dropMark(ctx, s, name); err != nil {
			return err
		}
	}
	var installed bool
	if err := s.JSON(ctx, &installed, "SELECT to_jsonb("+installedSQL+")"); !installed {
		return err
	}
	return errors.Join(s.Exec(ctx, "SELECT healer_ddl.end_shut_out()"), fitTrigger(ctx, s))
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
