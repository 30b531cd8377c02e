package fault

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"healer/internal/concurrent/beat"
)

func serverOf(a *Active) (Server, error) { return a.world.Server(a.Fault.Node) }

// mortalServer gets a server that the fault may end. It is started again when that is healed.
func mortalServer(a *Active) (Server, error) {
	s, err := serverOf(a)
	if err != nil {
		return nil, err
	}
	a.onHeal(func(ctx context.Context) error {
		if s.Running() {
			return nil
		}
		return s.Start(ctx)
	})
	return s, nil
}

// gone returns the error of ending a server or an agent, or one if it is still running.
func gone(ending error, process interface{ Running() bool }, what string) error {
	if ending == nil && process.Running() {
		return fmt.Errorf("the node's %s is still running", what)
	}
	return ending
}

func serverKill(ctx context.Context, s Server, a *Active) error {
	return a.prove(gone(s.Kill(ctx), s, "server"), "no process of the server is left")
}

func postmasterKill(ctx context.Context, s Server, a *Active) error {
	return a.prove(s.KillPostmaster(ctx), "the postmaster is reaped")
}

func serverStop(ctx context.Context, s Server, a *Active) error {
	err := s.Stop(ctx, cmp.Or(a.Fault.Mode, "fast"))
	return a.prove(gone(err, s, "server"), "no process of the server is left")
}

func serverFreeze(ctx context.Context, s Server, a *Active) error {
	a.onHeal(func(context.Context) error { s.Thaw(); return nil })
	return a.prove(s.Freeze(ctx), "all of its processes are stopped") // it returns when all have stopped
}

// reloadLimit is how long a server may take to answer, before it counts as stalled.
const reloadLimit = 2 * time.Second

func serverReload(ctx context.Context, a *Active) error {
	ctx, cancel := context.WithTimeout(ctx, reloadLimit)
	defer cancel()
	err := a.db().Exec(ctx, `select pg_reload_conf()`)
	return a.prove(moot(err), "the postmaster is signalled")
}

// crashTries limits how often the server is restarted to crash it during its crash
// recovery, which may take only a few milliseconds.
const crashTries = 20

func recoveryCrash(ctx context.Context, s Server, a *Active) error {
	for try := range crashTries {
		if err := s.Kill(ctx); err != nil {
			return err
		}
		met, err := crashOnce(ctx, s)
		if met || err != nil {
			return a.prove(err, "killed in the recovery of start %d", try+1)
		}
	}
	return fmt.Errorf("none of %d crash recoveries took long enough to be interrupted", crashTries)
}

// crashOnce starts the server and kills it as soon as it is in crash recovery; false if
// that was too late.
func crashOnce(ctx context.Context, s Server) (bool, error) {
	mark := s.Mark()
	starting, cancel := context.WithCancel(ctx)
	defer cancel()
	var start sync.WaitGroup
	ready := make(chan error, 1)
	start.Go(func() { ready <- s.Start(starting) })
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	met := false
	for !met {
		select {
		case err := <-ready:
			return false, err
		case <-ctx.Done():
			return false, context.Cause(ctx)
		case <-tick.C:
			met = s.Recovering(mark)
		}
	}
	err := s.Kill(ctx)
	cancel()
	start.Wait()
	return err == nil, err
}

// storm is how often a storm restarts a server if the fault does not say it.
const storm = 3

func restartStorm(ctx context.Context, s Server, a *Active) error {
	times := cmp.Or(a.Fault.Times, storm)
	for range times {
		if err := s.Stop(ctx, "immediate"); err != nil {
			return err
		}
		if err := s.Start(ctx); err != nil {
			return err
		}
	}
	a.Proof = fmt.Sprintf("%d starts have each taken a connection", times)
	return nil
}

// nodeKill kills server and agent at the same time.
func nodeKill(ctx context.Context, a *Active) error {
	g, err := mortalAgent(a)
	if err != nil {
		return err
	}
	s, err := mortalServer(a)
	if err != nil {
		return err
	}
	var both sync.WaitGroup
	both.Go(g.Kill)
	err = gone(s.Kill(ctx), s, "server")
	both.Wait()
	return a.prove(gone(err, g, "agent"), "no process of server and agent is left")
}

// backupRestore copies the node's data like a snapshot of its disk, waits until others
// have received later changes, and restores the copy. The node is started again when the
// fault is healed.
func backupRestore(ctx context.Context, s Server, a *Active) error {
	if err := snapshot(ctx, s); err != nil {
		return err
	}
	db := a.db()
	subs, err := subscriptionsOf(ctx, db)
	if err != nil {
		return err
	}
	copied, err := end(ctx, db)
	if err != nil {
		return err
	}
	// Clients write to it as soon as it is back. Its log must not reach its former length
	// before that is noticed.
	if err := db.Exec(ctx, `select pg_logical_emit_message(false, 'healer chaos', repeat('x', `+fmt.Sprint(growth)+`))`); err != nil {
		return err
	}
	began, err := end(ctx, db)
	if err != nil {
		return err
	}
	if !beat.Sleep(ctx, a.Fault.Delay) { // the clients write meanwhile
		return context.Cause(ctx)
	}
	var peer string
	if err := await(ctx, func() (err error) { peer, err = a.applied(ctx, subs, began); return err }); err != nil {
		return err
	}
	if err := s.Kill(ctx); err != nil {
		return err
	}
	return a.prove(s.Restore("backup"), "its data ends before %s, and %s has applied what it committed behind %s", copied, peer, began)
}

// growth is by how many bytes, at least, a node's log is longer than that of its copy.
const growth = 1 << 20

// snapshot copies the server's disk as of one instant.
func snapshot(ctx context.Context, s Server) error {
	defer s.Thaw()
	if err := s.Freeze(ctx); err != nil {
		return err
	}
	return s.Save("backup")
}

func end(ctx context.Context, db Database) (string, error) {
	return awaitRow(ctx, db, `select pg_current_wal_insert_lsn()::text`, "cannot read the server's current WAL position")
}

// applied returns another node that has applied a transaction which the fault's node
// committed after an LSN.
func (a *Active) applied(ctx context.Context, subs subscriptions, since string) (string, error) {
	errs := []error{fmt.Errorf("no node has applied anything that %s committed after %s: clients must write there", a.Node, since)}
	for _, p := range a.peers() {
		found, err := a.world.SQL(p).Texts(ctx, fmt.Sprintf(subs.applied, quote(a.world.Subscription(p, a.Node)), quote(since)))
		if err == nil && len(found) > 0 {
			return p, nil
		}
		errs = append(errs, err)
	}
	return "", errors.Join(errs...)
}
