// Package recorder runs the sessions that commit the records by which a row's changes stay in order.
//
// A client that has changed another node's version of a row asks for a record, and wakes the agents if its node has no
// recorder. The recorder is a loop in the server, so it is as quick for a distant agent, and goes on while its agent
// stands still. The folder order of package installed has the servers' part.
package recorder

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"healer/postgres"
)

// headStart lets a node's own agent come first. A second recorder would do no harm, but take a connection.
const headStart = 300 * time.Millisecond

const (
	// installedSQL is false for the SQL of release 0.7, whose clients make the records themselves.
	installedSQL = `SELECT to_jsonb(to_regprocedure('healer_ddl.wants_record()') IS NOT NULL)`
	wantedSQL    = `SELECT to_jsonb(healer_ddl.wants_record())`
)

// recordSQL ends after a minute, so that a node whose rows no longer change hands has no recorder. Its commits need not
// wait for the disk, because a client's commit flushes them.
const recordSQL = `DO $$
DECLARE
	done jsonb := '{}';
	ends timestamptz := clock_timestamp() + '1 min';
BEGIN
	SET application_name = 'healer: recording the order of rows';
	SET synchronous_commit = off;
	WHILE done ? 'answered' OR clock_timestamp() < ends LOOP
		done := healer_ddl.record_order(done);
		COMMIT;
	END LOOP;
	done := healer_ddl.record_order(NULL);
END $$`

// Recorders starts a recorder on any node that wants one.
type Recorders struct {
	self    string
	servers map[string]*postgres.Server
	log     *slog.Logger
	woken   map[string]chan struct{}
}

// New returns those of the agent of the node self.
func New(self string, servers map[string]*postgres.Server, log *slog.Logger) *Recorders {
	r := &Recorders{self: self, servers: servers, log: log, woken: map[string]chan struct{}{}}
	for node := range servers {
		r.woken[node] = make(chan struct{}, 1)
	}
	return r
}

// Wake says that a client of the node may have asked for a record. A superuser must own the node's schema healer_ddl.
func (r *Recorders) Wake(node string) {
	select {
	case r.woken[node] <- struct{}{}:
	default:
	}
}

// Run serves the nodes until ctx ends.
func (r *Recorders) Run(ctx context.Context) {
	var all sync.WaitGroup
	for node := range r.servers {
		all.Go(func() { r.serve(ctx, node) })
	}
	all.Wait()
}

func (r *Recorders) serve(ctx context.Context, node string) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.woken[node]:
		}
		if err := r.record(ctx, node); err != nil && ctx.Err() == nil {
			r.log.Warn("cannot record the order of rows", "node", node, "error", err)
		}
	}
}

// record goes on for as long as a record is wanted when a recorder ends.
func (r *Recorders) record(ctx context.Context, node string) error {
	server := r.servers[node]
	var installed bool
	if err := server.JSON(ctx, &installed, installedSQL); err != nil || !installed {
		return err
	}
	for {
		if node != r.self {
			_ = postgres.Pause(ctx, headStart) // the query checks ctx
		}
		var wanted bool
		if err := server.JSON(ctx, &wanted, wantedSQL); err != nil || !wanted {
			return err
		}
		if err := run(ctx, server); err != nil {
			return err
		}
	}
}

// run runs a recorder. A client's cancellation can miss its sleep, and then it begins again.
func run(ctx context.Context, server *postgres.Server) error {
	const canceled = "57014"
	conn, err := server.Session(ctx)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn)
	for {
		err := postgres.Wrap(server.Name(), conn.Exec(ctx, recordSQL).Close())
		if !postgres.Is(err, canceled) || ctx.Err() != nil {
			return err
		}
	}
}
