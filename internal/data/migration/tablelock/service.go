// Package tablelock locks a table on all nodes for a migration that runs on one of them, its origin.
//
// The migration's event trigger makes a request and waits. An agent closes a gate in front of the table on each other
// node, lets the rows in flight arrive, and answers. Each gate opens when its node has applied the migration. Requests
// and gates are sessions and their locks, so nothing is left behind if anybody dies. The folder lock of
// package installed has the servers' part.
package tablelock

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/concurrent/beat"
	"healer/postgres"
	"healer/topology"
)

const (
	// headStart lets the origin's own agent come first, which is nearest.
	headStart = 500 * time.Millisecond
	// countEvery is how often an agent counts the writes to its own node's tables.
	countEvery = 10 * time.Second
	// expectFor is how long after a request the origin's own agent expects the next one of a deployment.
	expectFor = 3 * time.Second
)

// The SQLSTATEs by which healer_ddl.wake_agents and healer_ddl.nudge_agent reach a listener.
const (
	terminated = "57P01"
	cancelled  = "57014"
)

// Service serves the migrations of all nodes.
type Service struct {
	// Self is the agent's own node.
	Self    string
	Servers map[string]*postgres.Server
	// Observation returns the last one.
	Observation func() topology.Observation
	// Serves reports whether the agent should keep a session on a node.
	Serves func(node string) bool
	// Maintenance returns the nodes that are not waited for while they are down.
	Maintenance func() []string
	// Mixed reports whether some agent is of an earlier release, whose replay could not pass the gates.
	Mixed func() bool
	// Woken is told of each new session on a node with Healer's SQL, because clients wake agents for other requests too.
	Woken func(node string)
	Log   *slog.Logger

	servers map[string]server
	returns *returns
}

// Run serves requests until ctx ends, and then opens its gates.
func (s Service) Run(ctx context.Context) {
	var all sync.WaitGroup
	s.returns = &returns{}
	s.servers = map[string]server{}
	for name, server := range s.Servers {
		s.servers[name] = newServer(server)
	}
	all.Go(func() { s.returns.watch(ctx, s.Observation) })
	for name := range s.Servers {
		l := &listener{Service: s, origin: name}
		all.Go(func() { l.run(ctx) })
	}
	all.Wait()
	for _, server := range s.servers {
		server.close()
	}
}

// listener waits for the migrations of one node.
type listener struct {
	Service
	origin string
	// serving has the IDs of the transactions that are being served, each with the channel that says it may have a request.
	serving    sync.Map
	migrations sync.WaitGroup
	// earlier and latest are the last two counts of the writes to each table.
	earlier, latest atomic.Pointer[writes]
	counted         time.Time
}

func (l *listener) run(ctx context.Context) {
	for ctx.Err() == nil {
		began := time.Now()
		var pause time.Duration
		switch {
		case !l.Serves(l.origin) || !postgres.Is(l.listen(ctx), terminated, cancelled):
			pause = time.Second / 2
		case l.origin != l.Self:
			pause = headStart - time.Since(began) // or each of a deployment's migrations would cost a login of each agent
		}
		_ = postgres.Pause(ctx, pause) // the loop checks ctx
	}
	l.migrations.Wait()
}

// awaiting is the application_name by which clients find a listener.
const awaiting = "healer: awaiting migrations"

// listenSQL selects whether a superuser has installed the functions. The session is named first, and in any case, so
// that no migration finds nobody to wake.
const listenSQL = `SELECT to_jsonb(EXISTS (SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
		JOIN pg_roles r ON r.oid = nspowner WHERE (nspname, proname) = ('healer_ddl', 'await_migrations') AND rolsuper
			AND has_function_privilege(p.oid, 'EXECUTE')))
	FROM set_config('application_name', '` + awaiting + `', false)`

// listen serves the requests that are there, and keeps its session until the next request terminates it.
func (l *listener) listen(ctx context.Context) error {
	s, err := l.servers[l.origin].connect(ctx)
	if err != nil {
		return err
	}
	defer s.close()
	var installed bool
	var xids []string
	err = s.ask(ctx, &installed, listenSQL)
	if installed {
		l.Woken(l.origin)
		xids, err = l.serveAll(ctx, s, awaiting)
	}
	if len(xids) > 0 && l.origin == l.Self {
		err = l.expect(ctx, s, xids)
	}
	for err == nil && l.Serves(l.origin) {
		if err := l.countWrites(ctx, s); err != nil {
			return err
		}
		moment, cancel := context.WithTimeout(ctx, time.Second)
		err = s.conn.WaitForNotification(moment)
		cancel()
		if pgconn.Timeout(err) {
			err = ctx.Err()
		}
	}
	return postgres.Wrap(l.origin, err)
}

// serveAll names the session, and serves the transactions that have made requests.
func (l *listener) serveAll(ctx context.Context, s session, name string) (xids []string, _ error) {
	err := s.ask(ctx, &xids, "SELECT healer_ddl.await_migrations() FROM set_config('application_name', $1, false)", name)
	for _, xid := range xids {
		l.migrations.Go(func() { l.serve(ctx, xid) })
	}
	return xids, err
}

// nudge has the migrations that are being served look for a new request now.
func (l *listener) nudge() {
	for _, nudged := range l.serving.Range {
		if c, ok := nudged.(chan struct{}); ok {
			beat.Signal(c)
		}
	}
}

// napSQL is there to be cancelled. It is short, because CREATE INDEX CONCURRENTLY waits for its snapshot.
const napSQL = "SELECT pg_sleep(0.05)"

// expect serves the rest of a deployment, whose requests then terminate no session.
func (l *listener) expect(ctx context.Context, s session, known []string) error {
	for changed := time.Now(); time.Since(changed) < expectFor; {
		xids, err := l.serveAll(ctx, s, awaiting+" soon")
		if err == nil && !slices.Equal(xids, known) {
			known = xids
			changed = time.Now()
			err = l.countWrites(ctx, s)
		}
		if err == nil {
			err = s.ask(ctx, nil, napSQL)
		}
		if postgres.Is(err, cancelled) {
			l.nudge()
		} else if err != nil {
			return err
		}
	}
	_, err := l.serveAll(ctx, s, awaiting)
	return err
}

func (l *listener) countWrites(ctx context.Context, s session) error {
	if l.origin != l.Self || time.Since(l.counted) < countEvery {
		return nil
	}
	var now writes
	if err := s.ask(ctx, &now, writesSQL); err != nil {
		return err
	}
	l.earlier.Store(l.latest.Swap(&now))
	l.earlier.CompareAndSwap(nil, &now)
	l.counted = time.Now()
	return nil
}

func (l *listener) serve(ctx context.Context, xid string) {
	nudged := make(chan struct{}, 1)
	if _, begun := l.serving.LoadOrStore(xid, nudged); begun {
		return
	}
	defer l.serving.Delete(xid)
	if l.origin != l.Self && postgres.Pause(ctx, headStart) != nil {
		return
	}
	m := &migration{Service: l.Service, xid: xid, nudged: nudged, earlier: l.earlier.Load(), nodes: map[string]*node{}}
	if err := m.run(ctx, l.origin); err != nil && ctx.Err() == nil {
		l.Log.Warn("cannot hold a migration's lock on the other nodes", "node", l.origin, "xid", xid, "error", err)
	}
}
