package receiver

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/data/carry/store"
	"healer/internal/data/server/wal"
	"healer/internal/rules/term"
	"healer/internal/sql/db"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

const (
	// startLimit is the timeout for making the slot and the mark, and checkLimit that for a look at the own server.
	startLimit, checkLimit = 30 * time.Second, 5 * time.Second
	// appliedWithin is how long a receiver that has ended waits for its node. A takeover is quickest if no store is left.
	appliedWithin = 60 * time.Millisecond
	// spareSlots is how many slots and walsenders a receiver leaves to recoveries.
	spareSlots = 2
	// A node that falls behind at busyCommits for each check is Busy, until there were fewer in calmChecks checks.
	busyCommits, calmChecks = 25, 10
)

// reception is one connection to a writer, with its store.
type reception struct {
	*Stores
	sub  topology.Subscription
	mark string
	to   *store.Writer
}

// Receive stores and confirms the transactions that the subscription has yet to apply, until ctx ends or it cannot go on.
func (s *Stores) Receive(ctx context.Context, sub topology.Subscription) error {
	starting, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	conn, err := s.Servers[sub.Provider].Replication(starting)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn)
	r := &reception{Stores: s, sub: sub}
	if err := r.start(starting, conn); err != nil {
		return s.explain(err)
	}
	defer func() { _ = r.to.Close() }() // what was confirmed has been flushed
	err = r.run(ctx, conn)
	postgres.Hangup(conn)
	r.unmarkIfApplied(context.WithoutCancel(ctx))
	return postgres.Wrap(sub.Provider, s.explain(err))
}

func (r *reception) start(ctx context.Context, conn *pgconn.PgConn) (err error) {
	if _, err := r.Engine.Replayable(ctx, r.Node, r.sub); err != nil {
		return codes.New("store_failed").Transient().Wrap(err)
	}
	if n, err := r.readNode(ctx); err != nil || !n.follows(r.sub) {
		return cmp.Or(err, r.unfollowed())
	}
	if err := r.copySlot(ctx, conn); err != nil {
		return postgres.Wrap(r.sub.Provider, err)
	}
	r.creating.Lock()
	defer r.creating.Unlock()
	m := term.Store{Provider: r.sub.Provider, Subscription: r.sub.ID, Sender: conn.PID(), ID: rand.Text()}
	r.mark = m.Name(r.own().Database())
	r.to, err = store.Create(r.dirOf(m), r.room)
	if err != nil {
		return err
	}
	if err := r.own().Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error { return r.markUnlessFenced(ctx, tx) }); err != nil {
		return errors.Join(err, r.to.Close())
	}
	return nil
}

// copySlotSQL ends an earlier connection whose loss the server has not noticed, and copies the slot if %[3]d others stay free.
const copySlotSQL = `SET application_name = %[1]s;
SELECT pg_catalog.pg_terminate_backend(active_pid, 2000) FROM pg_catalog.pg_replication_slots WHERE slot_name = %[1]s;
SELECT pg_catalog.pg_copy_logical_replication_slot(%[2]s, %[1]s, true)
WHERE (SELECT pg_catalog.count(*) FROM pg_catalog.pg_replication_slots) + %[3]d < pg_catalog.current_setting('max_replication_slots')::int
	AND (SELECT pg_catalog.count(*) FROM pg_catalog.pg_stat_replication) + %[3]d <= pg_catalog.current_setting('max_wal_senders')::int`

// copySlot begins the store where the node has flushed all before. The copy is temporary, so a dead agent retains no WAL.
func (r *reception) copySlot(ctx context.Context, conn *pgconn.PgConn) error {
	spare := spareSlots
	if r.CatchUp != nil { // the receivers of several writers go on during a recovery, which reads a slot for each laggard
		spare += len(r.Servers) - 2
	}
	got, err := conn.Exec(ctx, fmt.Sprintf(copySlotSQL, db.QuoteLiteral(term.ReceiverName(r.Node)), db.QuoteLiteral(r.sub.Slot), spare)).ReadAll()
	if err != nil || len(got[2].Rows) > 0 {
		return err
	}
	return codes.New("store_failed").
		Remedyf("raise max_replication_slots and max_wal_senders by %d on each node, and restart the servers",
			len(r.Servers)-1+spare).
		Errorf("the agent cannot stream the commits of %s to its own disk: "+
			"%[1]s has too few free replication slots or walsenders", r.sub.Provider)
}

// markUnlessFenced takes the lock of a fence. So whoever sees a fence and no store knows that the node confirms nothing more.
func (r *reception) markUnlessFenced(ctx context.Context, tx postgres.Tx) error {
	fences, err := postgres.LockMarks(ctx, tx, mark.FencesOf(r.own().Database(), r.sub.ID))
	switch {
	case err != nil:
		return err
	case len(fences) > 0:
		return r.unfollowed()
	}
	return postgres.CreateMark(ctx, tx, r.mark)
}

func (r *reception) unfollowed() error {
	return codes.New("store_failed").Conflict().
		Errorf("the agent has stopped keeping a local copy of the publisher's commits, because subscription %s on %s "+
			"was disabled or altered; it starts again once the subscription is enabled", r.sub.Name, r.Node)
}

func (r *reception) run(ctx context.Context, conn *pgconn.PgConn) error {
	ctx, stop := context.WithCancelCause(ctx)
	var following sync.WaitGroup
	defer following.Wait()
	defer stop(nil)
	following.Go(func() { stop(r.followNode(ctx)) })
	primary := r.Servers[r.sub.Provider]
	near := primary.RoundTrip() <= time.Millisecond
	opts := wal.StreamOptions{Node: r.sub.Provider, Slot: term.ReceiverName(r.Node), Publications: r.sub.Publications}
	return wal.Confirm(ctx, conn, primary, opts, near, r.gated(ctx))
}

// node is the state of the subscription. Its progress is on disk.
type node struct {
	Progress                           topology.LSN
	Publications                       []string
	Enabled, Marked, Fenced, TakenOver bool
}

func (n node) follows(sub topology.Subscription) bool {
	return !n.Fenced && (n.Enabled || n.TakenOver) && slices.Equal(n.Publications, sub.Publications)
}

const nodeSQL = `SELECT coalesce((SELECT jsonb_build_object('progress', coalesce(pg_replication_origin_progress('pg_' || oid, true), '0/0'),
	'publications', subpublications, 'enabled', subenabled, 'marked', marked, 'fenced', fenced, 'takenover', taken)
	FROM pg_subscription, (SELECT bool_or(roname = $2) AS marked, bool_or(starts_with(roname, $3)) AS fenced, bool_or(starts_with(roname, $4)) AS taken FROM pg_replication_origin) marks
	WHERE oid::bigint = $1), '{}')`

func (r *reception) readNode(ctx context.Context) (n node, err error) {
	ctx, cancel := context.WithTimeout(ctx, checkLimit)
	defer cancel()
	database := r.own().Database()
	err = r.own().JSON(ctx, &n, nodeSQL, int64(r.sub.ID), r.mark, mark.FencesOf(database, r.sub.ID), mark.TakeoversOf(database, r.sub.ID))
	if n.TakenOver && n.Progress > 0 { // a transaction that Healer fails to apply moves the progress too
		n.Progress--
	}
	return n, err
}

// followNode shrinks the store as the node applies it. It returns when the node no longer follows the writer.
func (r *reception) followNode(ctx context.Context) error {
	defer r.busy.Delete(r.sub.Provider)
	for calm := calmChecks; ; calm++ {
		before, due := r.to.Commits()
		if err := postgres.Pause(ctx, checkEvery); err != nil {
			return err
		}
		n, err := r.readNode(ctx)
		switch {
		case err != nil:
			return err
		case !n.Marked, !n.follows(r.sub):
			return r.unfollowed()
		}
		if now, _ := r.to.Commits(); now-before >= busyCommits {
			calm = 0
		}
		switch {
		case calm == 0 && n.Progress < due:
			r.busy.Store(r.sub.Provider, true)
		case calm >= calmChecks:
			r.busy.Delete(r.sub.Provider)
		}
		if err := r.to.Trim(n.Progress); err != nil {
			return err
		}
	}
}

// unmarkIfApplied may fail, because Apply or Retire removes the mark otherwise.
func (r *reception) unmarkIfApplied(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, end := r.to.Commits()
	for began := time.Now(); ; {
		n, err := r.readNode(ctx)
		if err == nil && n.Progress >= end {
			_ = r.Engine.ForgetMark(ctx, r.Node, r.sub.Provider, r.mark)
			return
		}
		if err != nil || time.Since(began) > appliedWithin || postgres.Pause(ctx, pollEvery) != nil {
			return
		}
	}
}
