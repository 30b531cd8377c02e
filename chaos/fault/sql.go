package fault

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// pid returns the process that a fault affects, as PostgreSQL reports it.
func (a *Active) pid(ctx context.Context) (int, error) {
	where := ""
	switch a.Fault.Process {
	case Backend:
		where = `backend_type = 'client backend' and pid <> pg_backend_pid() and application_name not like 'healer%'`
	case Walsender:
		where = `backend_type = 'walsender' and pid in (select active_pid from pg_replication_slots where slot_name in (` + list(a.slots(false)) + `))`
	case ApplyWorker:
		subs, err := subscriptionsOf(ctx, a.db())
		if err != nil {
			return 0, err
		}
		where = `pid in (` + fmt.Sprintf(subs.workers, list(a.subscriptions())) + `)`
	}
	pid, err := awaitRow(ctx, a.db(), `select pid::text from pg_stat_activity where `+where, fmt.Sprintf("%s has no %s", a.Node, a.Fault.Process))
	if err != nil {
		return 0, moot(err)
	}
	return strconv.Atoi(pid)
}

// slots returns the names of those that the node has for the peers.
func (a *Active) slots(recovery bool) (names []string) {
	for _, p := range a.peers() {
		names = append(names, a.world.Slot(a.Node, p, recovery))
	}
	return names
}

// subscriptions returns the names of those with which it reads from them.
func (a *Active) subscriptions() (names []string) {
	for _, p := range a.peers() {
		names = append(names, a.world.Subscription(a.Node, p))
	}
	return names
}

// list returns names as a query, for IN.
func list(names []string) string {
	return `select string_to_table(` + quote(strings.Join(names, ",")) + `, ',')`
}

func quote(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }

func identifier(s string) string { return `"` + strings.ReplaceAll(s, `"`, `""`) + `"` }

// findLimit limits the search for a process: the next one may not have started yet.
const findLimit = 3 * time.Second

func (a *Active) signal(ctx context.Context, server Server, s syscall.Signal) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, findLimit)
	defer cancel()
	pid, err := a.pid(ctx)
	if err != nil {
		return 0, err
	}
	return pid, moot(server.Signal(pid, s)) // it may have ended since, as that of a stopped link does at once
}

func processKill(ctx context.Context, s Server, a *Active) error {
	pid, err := a.signal(ctx, s, syscall.SIGKILL)
	if err != nil {
		return err
	}
	err = await(ctx, func() error {
		if s.Signal(pid, 0) == nil {
			return fmt.Errorf("process %d still exists", pid)
		}
		return nil
	})
	return a.prove(err, "process %d is gone", pid)
}

func processFreeze(ctx context.Context, s Server, a *Active) error {
	pid, err := a.signal(ctx, s, syscall.SIGSTOP)
	if err != nil {
		return err
	}
	a.onHeal(func(context.Context) error {
		_ = s.Signal(pid, syscall.SIGCONT) // it may be gone
		return nil
	})
	err = await(ctx, func() error { // it stops when it runs next
		if !s.Stopped(pid) {
			return fmt.Errorf("process %d still runs", pid)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return a.prove(moot(s.Signal(pid, 0)), "process %d is stopped", pid) // it may have ended instead
}

func backendsTerminate(ctx context.Context, a *Active) error {
	ended, err := some(ctx, a.db(), `with s as materialized (select pid from pg_stat_activity
			where backend_type = 'client backend' and pid <> pg_backend_pid() and datname = current_database())
		select pid::text from s where pg_terminate_backend(pid)`, "there was no session to end")
	return a.prove(err, "%d sessions were ended", len(ended))
}

// texts queries until the server answers, for as long as a crash recovery may take.
func texts(ctx context.Context, db Database, sql string) (got []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, findLimit)
	defer cancel()
	err = await(ctx, func() error { got, err = db.Texts(ctx, sql); return err })
	return got, moot(err)
}

// some is texts for a query that has rows unless the fault is moot, for that reason.
func some(ctx context.Context, db Database, sql, reason string) ([]string, error) {
	got, err := texts(ctx, db, sql)
	if err == nil && len(got) == 0 {
		err = moot(errors.New(reason))
	}
	return got, err
}

// slotDrop drops a slot, and ends the session that uses it.
func slotDrop(ctx context.Context, a *Active) error {
	names := []string{a.Fault.Slot}
	if a.Fault.Slot == "recovery" || a.Fault.Slot == "mesh" {
		names = a.slots(a.Fault.Slot == "recovery")
	}
	db, in := a.db(), `slot_name in (`+list(names)+`)`
	dropped := 0
	err := await(ctx, func() error {
		if err := db.Exec(ctx, `select pg_terminate_backend(active_pid) from pg_replication_slots where active and `+in); err != nil {
			return err
		}
		gone, err := db.Texts(ctx, `select pg_drop_replication_slot(slot_name)::text from pg_replication_slots where not active and `+in)
		if err != nil {
			return err
		}
		dropped += len(gone)
		if dropped < len(names) {
			return fmt.Errorf("%d of %d slots were dropped", dropped, len(names))
		}
		return nil
	})
	return a.prove(err, "%d slots were there and are dropped", dropped)
}

func subscriptionDisable(ctx context.Context, a *Active) error {
	names := []string{a.Fault.Subscription}
	if a.Fault.Subscription == "" {
		names = a.subscriptions()
	}
	db := a.db()
	subs, err := subscriptionsOf(ctx, db)
	if err != nil {
		return err
	}
	for _, name := range names {
		reason := fmt.Sprintf("subscription %s of %s does not exist or is not enabled", name, a.Node)
		if _, err := some(ctx, db, fmt.Sprintf(subs.enabled, quote(name)), reason); err != nil {
			return err
		}
		a.onHeal(func(ctx context.Context) error { return db.Exec(ctx, subs.toEnable(name)) })
		if err := db.Exec(ctx, subs.toDisable(name)); err != nil {
			return err
		}
	}
	a.Proof = fmt.Sprintf("the catalog says that %d subscriptions are disabled", len(names))
	return nil
}
