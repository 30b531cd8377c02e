package fault

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// up starts the server, and retries until ctx ends: right after a crash there may be
// processes of the last run.
func up(s Server) func(context.Context) error {
	return func(ctx context.Context) error {
		if s.Running() {
			return nil
		}
		return s.Start(ctx)
	}
}

func serverKill(ctx context.Context, w World, f Fault, a *Active) error {
	s, err := w.Server(f.Node)
	if err != nil {
		return err
	}
	a.onHeal(up(s))
	if err := s.Kill(ctx); err != nil {
		return err
	}
	return down(s, a)
}

func down(s Server, a *Active) error {
	if s.Running() {
		return errors.New("the node's server is still running")
	}
	a.Proof = "no process of the server is left"
	return nil
}

func postmasterKill(ctx context.Context, w World, f Fault, a *Active) error {
	s, err := w.Server(f.Node)
	if err != nil {
		return err
	}
	a.onHeal(up(s))
	if err := s.KillPostmaster(ctx); err != nil {
		return err
	}
	a.Proof = "the postmaster is reaped"
	return nil
}

func serverStop(ctx context.Context, w World, f Fault, a *Active) error {
	s, err := w.Server(f.Node)
	if err != nil {
		return err
	}
	a.onHeal(up(s))
	mode := cmp.Or(f.Mode, "fast")
	if err := s.Stop(ctx, mode); err != nil {
		return err
	}
	return down(s, a)
}

func serverFreeze(ctx context.Context, w World, f Fault, a *Active) error {
	s, err := w.Server(f.Node)
	if err != nil {
		return err
	}
	a.onHeal(func(context.Context) error { s.Thaw(); return nil })
	if err := s.Freeze(ctx); err != nil { // it returns when all have stopped
		return err
	}
	a.Proof = "all of its processes are stopped"
	return nil
}

// reloadLimit is how long a server may take to answer, before it counts as stalled.
const reloadLimit = 2 * time.Second

func serverReload(ctx context.Context, w World, f Fault, a *Active) error {
	ctx, cancel := context.WithTimeout(ctx, reloadLimit)
	defer cancel()
	if err := w.SQL(f.Node).Exec(ctx, `select pg_reload_conf()`); err != nil {
		return fmt.Errorf("%w: %w", ErrMoot, err)
	}
	a.Proof = "the postmaster is signalled"
	return nil
}

// crashTries limits how often the server is restarted to crash it during its crash
// recovery, which may take only a few milliseconds.
const crashTries = 20

func recoveryCrash(ctx context.Context, w World, f Fault, a *Active) error {
	s, err := w.Server(f.Node)
	if err != nil {
		return err
	}
	a.onHeal(up(s))
	for try := range crashTries {
		if err := s.Kill(ctx); err != nil {
			return err
		}
		met, err := crashOnce(ctx, s)
		if err != nil {
			return err
		}
		if met {
			a.Proof = fmt.Sprintf("killed in the recovery of start %d", try+1)
			return nil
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

func restartStorm(ctx context.Context, w World, f Fault, a *Active) error {
	s, err := w.Server(f.Node)
	if err != nil {
		return err
	}
	a.onHeal(up(s))
	times := cmp.Or(f.Times, storm)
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
func nodeKill(ctx context.Context, w World, f Fault, a *Active) error {
	s, err := w.Server(f.Node)
	if err != nil {
		return err
	}
	g, err := w.Agent(f.Node)
	if err != nil {
		return err
	}
	a.onHeal(func(context.Context) error { return start(g) })
	a.onHeal(up(s))
	var both sync.WaitGroup
	both.Go(g.Kill)
	err = s.Kill(ctx)
	both.Wait()
	if err != nil {
		return err
	}
	if g.Running() {
		return errors.New("the node's agent is still running")
	}
	err = down(s, a)
	a.Proof = "no process of server and agent is left"
	return err
}

// backupRestore copies the node's data like a snapshot of its disk, waits until others
// have received later changes, and restores the copy. The node is started again when the
// fault is healed.
func backupRestore(ctx context.Context, w World, f Fault, a *Active) error {
	s, err := w.Server(f.Node)
	if err != nil {
		return err
	}
	a.onHeal(up(s))
	if err := snapshot(ctx, s); err != nil {
		return err
	}
	db := w.SQL(f.Node)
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
	if err := f.fallBehind(ctx); err != nil {
		return err
	}
	var peer string
	if err := await(ctx, func() (err error) { peer, err = f.applied(ctx, w, subs, began); return err }); err != nil {
		return err
	}
	if err := s.Kill(ctx); err != nil {
		return err
	}
	if err := s.Restore("backup"); err != nil {
		return err
	}
	a.Proof = fmt.Sprintf("its data ends before %s, and %s has applied what it committed behind %s", copied, peer, began)
	return nil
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
	at, err := db.Texts(ctx, `select pg_current_wal_insert_lsn()::text`)
	if err == nil && len(at) != 1 {
		err = errors.New("cannot read the server's current WAL position")
	}
	if err != nil {
		return "", err
	}
	return at[0], nil
}

// applied returns another node that has applied a transaction which the fault's node
// committed after an LSN.
func (f Fault) applied(ctx context.Context, w World, subs subscriptions, since string) (string, error) {
	errs := []error{fmt.Errorf("no node has applied anything that %s committed after %s: clients must write there", f.Node, since)}
	for _, p := range f.others(w.Nodes()) {
		found, err := w.SQL(p).Texts(ctx, fmt.Sprintf(subs.applied, quote(w.Subscription(p, f.Node)), quote(since)))
		if err == nil && len(found) > 0 {
			return p, nil
		}
		errs = append(errs, err)
	}
	return "", errors.Join(errs...)
}
