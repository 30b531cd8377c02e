package gap

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/carry/apply"
	"healer/internal/data/carry/replay"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/internal/workflow/linkheal"
	"healer/postgres"
	"healer/postgres/spock"
	"healer/topology"
)

// Another survivor's transaction may wait on the laggard for a column that the gap adds. Up to 5.0.11, Spock's worker
// rolls back every further try of a transaction that has failed, and counts it as applied once a try succeeds
// (handle_commit in src/spock_apply.c). A repair would then bring its rows one by one.
//
// So before its first DDL, a replay takes the replication origin of such a link, which keeps the worker from starting.
// After the gap it applies that one transaction. The subscription is not altered: whatever fails, the origin is free
// again with the session's end, and the transaction is left to Spock and the repair.

const (
	// searchLimit bounds the search for such links, during which the gap's open transaction keeps its locks.
	searchLimit = 5 * time.Second
	// holdLimit is how long a link waits for the end of the gap, whose rest may need the link's rows in turn. By default
	// a worker that has failed pauses as long.
	holdLimit = 5 * time.Second
	// deliverLimit bounds the replay of one waiting transaction.
	deliverLimit = 10 * time.Second
)

// skipping selects the subscription $1 if its worker has that fault, and is to do nothing but apply what comes next.
const skipping = ` FROM spock.subscription s WHERE s.sub_name = $1 AND spock.spock_version_num() <= 50011
	AND pg_catalog.current_setting('spock.exception_behaviour') <> 'discard'
	AND s.sub_enabled AND s.sub_skip_lsn = '0/0' AND coalesce(s.sub_apply_delay, '0') = '0'
	AND NOT EXISTS (SELECT FROM spock.local_sync_status y WHERE y.sync_subid = s.sub_id AND y.sync_status NOT IN ('r', 'y'))`

// logSQL enters a transaction where Spock would have, so that its rows are compared even if this process dies. They may
// differ as after any replay, and a commit that fails can move the origin too.
const logSQL = `INSERT INTO spock.exception_log
	(remote_origin, remote_commit_ts, command_counter, retry_errored_at, remote_xid, operation, error_message)
	SELECT s.sub_origin, $2, 0, pg_catalog.now(), $3, 'HEALER',
		'has waited for a column: Healer applies it in place of the worker, and compares its rows'` + skipping + ` RETURNING 1`

// waiting is the next transaction of a link to the laggard.
type waiting struct {
	sub       topology.Subscription
	tx        wal.Transaction
	relations []*wal.Relation
	// session holds the link's replication origin.
	session *apply.Session
}

func (w *waiting) tables() (names []topology.TableName) {
	for _, rel := range w.relations {
		names = append(names, rel.Table)
	}
	return names
}

func (r *Replayer) links() *linkheal.Resolver { return linkheal.NewResolver(r.engine, r.Nodes) }

// holdWaiting stops the links whose next transactions need a column that the laggard lacks. Only its first call does
// anything, because DDL that has run keeps other sessions from reading its table's definition.
func (c *replaying) holdWaiting(ctx context.Context) {
	node := c.laggard.Target
	if n, _ := c.r.Observation().Node(node); c.deliver != nil || n.Engine != spock.Name {
		return
	}
	limited, cancel := context.WithTimeout(ctx, searchLimit)
	defer cancel()
	providers := slices.DeleteFunc(slices.Clone(c.plan.Survivors), func(n string) bool { return n == node })
	held := make([]*waiting, len(providers))
	errs := parallel.Errors(providers, func(i int, provider string) (err error) {
		held[i], err = c.r.hold(limited, node, provider)
		return err
	})
	if err := errors.Join(errs...); err != nil {
		c.r.Log.Warn("cannot keep Spock from skipping a transaction that may wait for DDL", "node", node, "error", err)
	}
	held = slices.DeleteFunc(held, func(w *waiting) bool { return w == nil })
	c.deliver = sync.OnceFunc(func() { c.r.deliverAll(ctx, node, held) })
	c.overdue = time.AfterFunc(holdLimit, c.deliver)
}

// hold returns nil if the link is left to its worker.
func (r *Replayer) hold(ctx context.Context, node, provider string) (*waiting, error) {
	target, err := r.Observe(ctx, node)
	if err != nil {
		return nil, err
	}
	conn, err := r.Session(ctx, node)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	w := &waiting{}
	w.sub, _ = target.From(provider)
	if got, err := db.Query(ctx, conn, "SELECT 1"+skipping, []byte(w.sub.Name)); err != nil || len(got) == 0 {
		return nil, err
	}
	if plain, err := r.readNext(ctx, node, w); err != nil || !plain {
		return nil, err
	}
	if lacks, err := w.lacksColumn(ctx, conn); err != nil || !lacks {
		return nil, err
	}
	for { // the worker has the origin during each of its tries
		w.session, err = r.links().Session(ctx, target, w.sub)
		if err == nil {
			return w, nil
		}
		if topology.ClassOf(err) != topology.Conflict || postgres.Pause(ctx, 20*time.Millisecond) != nil {
			return nil, err
		}
	}
}

// readNext reads the link's next transaction; false if there is none, or if it does more than change rows.
func (r *Replayer) readNext(ctx context.Context, node string, w *waiting) (plain bool, _ error) {
	until, err := r.engine.Flush(ctx, w.sub.Provider)
	if err != nil {
		return false, err
	}
	stream, err := r.links().NextUntil(ctx, node, w.sub, w.sub.Progress, until)
	if err != nil {
		return false, err
	}
	defer func() { _ = stream.Close(context.WithoutCancel(ctx)) }()
	for m, err := range wal.NewReader(stream).Changes(ctx) {
		switch {
		case err != nil:
			return false, err
		case m.Tx.Origin != "", m.Kind == wal.MsgBegin:
		case m.Kind == wal.MsgCommit:
			w.tx = m.Tx
			return true, nil
		case m.Kind == wal.MsgTruncate, m.Rel.Table.Schema == spock.Name:
			return false, nil
		case !slices.ContainsFunc(w.relations, m.Rel.SameAs):
			w.relations = append(w.relations, m.Rel)
		}
	}
	return false, nil
}

func (w *waiting) lacksColumn(ctx context.Context, conn *pgconn.PgConn) (bool, error) {
	tables, err := schema.ReadTables(ctx, conn, w.tables())
	for i, table := range tables {
		lacks := func(name string) bool {
			_, has := table.Column(name)
			return !has
		}
		if table != nil && slices.ContainsFunc(w.relations[i].Names(), lacks) {
			return true, err
		}
	}
	return false, err
}

// Settle implements replay.Mesh. The links that are held have to move again, even in the middle of the gap.
func (c *replaying) Settle(ctx context.Context) (topology.LSN, error) {
	c.release()
	return c.Others.Settle(ctx)
}

// release applies what it can of the waiting transactions, and leaves their links to the workers.
func (c *replaying) release() {
	if c.deliver != nil {
		c.overdue.Stop()
		c.deliver()
	}
}

func (r *Replayer) deliverAll(ctx context.Context, node string, held []*waiting) {
	for _, w := range held {
		log := r.Log.With("node", node, "of", w.sub.Provider, "transaction", w.tx.EndLSN)
		if err := r.deliver(ctx, node, w); err != nil {
			log.Warn("a transaction that has waited for a column is left to Spock", "error", err)
			continue
		}
		log.Info("applied a transaction that has waited for a column, which Spock would have skipped")
	}
}

// deliver ends the session in any case.
func (r *Replayer) deliver(ctx context.Context, node string, w *waiting) error {
	defer func() { _ = w.session.Close(context.WithoutCancel(ctx)) }()
	limited, cancel := context.WithTimeout(ctx, deliverLimit)
	defer cancel()
	stream, err := r.links().NextUntil(limited, node, w.sub, w.session.Progress(), w.tx.EndLSN)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close(context.WithoutCancel(ctx)) }()
	if err := r.logException(limited, node, w); err != nil {
		return err
	}
	w.session.RecordsAll = true // else the origin stays behind a transaction that loses all its conflicts
	if err := replay.Single(limited, w.session, stream, w.tx, w.tables()); err != nil {
		return err
	}
	// The worker will confirm the transaction to its provider, so it has to be on disk.
	_, err = r.engine.Progress(limited, node, w.sub.Origin, true)
	return err
}

// logException runs logSQL, unless the transaction still has to wait. It uses a session of its own, because a commit
// under the origin would pass for one of the provider.
func (r *Replayer) logException(ctx context.Context, node string, w *waiting) error {
	conn, err := r.Session(ctx, node)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	if err := db.Configure(ctx, conn, db.WriterSettings()); err != nil {
		return err
	}
	if lacks, err := w.lacksColumn(ctx, conn); err != nil || lacks {
		return cmp.Or(err, errors.New("the column is still missing"))
	}
	got, err := db.Query(ctx, conn, logSQL, []byte(w.sub.Name), []byte(db.Timestamp(w.tx.Time)), fmt.Append(nil, w.tx.XID))
	if err == nil && len(got) == 0 {
		return fmt.Errorf("subscription %s was altered meanwhile", w.sub.Name)
	}
	return err
}
