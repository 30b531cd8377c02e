package clustertest

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"healer/api"
	"healer/internal/command/cli"
	"healer/internal/command/nodes"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// A node that returns as another server, or without something that the mesh needs, is refused with
// a reason and stays fenced off. Each case is a real server in n1's place.
func TestReturnIsRefusedByName(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	all := []returned{replaced, promoted, slotLost, slotDropped, restored, rebuilt}
	for major, cases := range map[int][]returned{18: all, 17: {restored, reunited("behind_watermark")}, 16: {promoted, reunited("timeline_forked")}} {
		t.Run(strconv.Itoa(major), func(t *testing.T) {
			t.Parallel()
			r := newReturns(t, major)
			for _, c := range cases {
				c(r)
			}
		})
	}
}

// returned is a case; n1 is down before and after it.
type returned func(*returns)

// returns is a cluster that has lost n1, with the data that n1 may return with.
type returns struct {
	*cluster
	n1 *localpg.Server
	// truth is n1's data when it was killed, backup an older cold copy, standby the data of a
	// standby without n1's last transactions.
	truth, backup, standby string
}

func newReturns(t *testing.T, major int) *returns {
	ctx, dir := t.Context(), t.TempDir()
	r := &returns{
		cluster: newCluster(t, localpg.Options{Major: major}, nil),
		truth:   filepath.Join(dir, "truth"), backup: filepath.Join(dir, "backup"), standby: filepath.Join(dir, "standby"),
	}
	r.cfg.Detection.FlapAfter = 1000 // n1 fails often here
	r.n1 = r.Mesh.Node("n1")
	r.Must(r.n1.Stop(ctx, localpg.Fast), r.n1.SaveData(r.backup), r.n1.Start(ctx))
	r.Must(r.Mesh.WaitStreaming(ctx))
	r.startAll()

	standby := pgtest.Server(t, localpg.ServerOptions{Name: "standby", Major: major})
	r.Must(standby.Stop(ctx, localpg.Fast), standby.LoadData(r.backup), standby.BeStandby())
	standby.SetConf("primary_conninfo", r.n1.DSNFor("postgres"))
	r.Must(standby.Start(ctx))
	r.Exec("n1", `INSERT INTO account SELECT i, 'n1', i FROM generate_series(1, 1000) i`)
	at := pgtest.Value[string](r.cluster.Lab, "n1", `SELECT pg_current_wal_flush_lsn()::text`)
	r.Eventually("the standby has replayed this", func() error {
		got, err := localpg.Value[bool](ctx, standby, `SELECT pg_last_wal_replay_lsn() >= $1::pg_lsn`, at)
		if err == nil && !got {
			err = errors.New("not yet")
		}
		return err
	})
	r.Must(standby.Stop(ctx, localpg.Fast), standby.SaveData(r.standby))

	// Every survivor has this, but backup and standby do not.
	r.gap(50)
	r.CaughtUp()
	r.Must(r.Mesh.Kill(ctx, "n1"), r.n1.SaveData(r.truth))
	r.recovered("n2", "n1", "n2", "n3")
	return r
}

// refused waits until the acting agent refuses n1 for that reason, with a remedy.
func (r *returns) refused(reason string) {
	r.Helper()
	r.Eventually("n1 is refused: "+reason, func() error {
		var all []api.Refusal
		for _, n := range r.Mesh.Names() {
			s, err := r.status(n)
			if err != nil {
				return err
			}
			all = append(all, s.Refusals...)
		}
		for _, f := range all {
			if f.Subject == "n1" && f.Reason == reason && strings.Contains(f.Remedy, "healer node rebuild n1") {
				return nil
			}
		}
		return fmt.Errorf("refusals %+v", all)
	})
	r.fenced()
}

// fenced checks that the survivors read nothing from n1.
func (r *returns) fenced() {
	r.Helper()
	for _, n := range []string{"n2", "n3"} {
		if r.reads(n, "n1") {
			r.Errorf("%s reads from n1 again", n)
		}
	}
}

// observedAgain waits until every agent has observed the mesh twice more.
func (r *returns) observedAgain() {
	r.Helper()
	for _, n := range r.Mesh.Names() {
		first, err := r.status(n)
		r.Must(err)
		last := first.At
		for range 2 {
			r.Eventually(n+" observes again", func() error {
				s, err := r.status(n)
				if err == nil && !s.At.After(last) {
					return errors.New("not yet")
				}
				last = s.At
				return err
			})
		}
	}
}

func (r *returns) kill() {
	r.Helper()
	r.Must(r.Mesh.Kill(context.Background(), "n1"))
	r.Eventually("the agents know that n1 is lost again", func() error {
		s, err := r.status("n2")
		for _, n := range s.Nodes {
			if n.Name == "n1" && n.Life != "failed" {
				err = fmt.Errorf("n1 is %s", n.Life)
			}
		}
		return err
	})
}

// replaced: another server, of another system identifier, at n1's address.
func replaced(r *returns) {
	r.Helper()
	ctx := r.Context()
	other := pgtest.Server(r.T, localpg.ServerOptions{Name: "other", Major: r.n1.Major()})
	dir := filepath.Join(r.TempDir(), "other")
	r.Must(other.Stop(ctx, localpg.Fast), other.SaveData(dir), r.n1.LoadData(dir), r.n1.Start(ctx))
	r.refused("identity_changed")
	r.kill()
}

// promoted: n1's standby took its place, without n1's last transactions.
func promoted(r *returns) {
	r.Helper()
	ctx := r.Context()
	r.Must(r.n1.LoadData(r.standby), r.n1.BeStandby(), r.n1.Start(ctx))
	r.Exec("n1", `SELECT pg_promote()`)
	r.refused("timeline_forked")
	r.kill()
}

// slotLost: n2 has lost WAL that n1 has not read.
func slotLost(r *returns) {
	r.Helper()
	n2 := r.Mesh.Node("n2")
	slot, other := localpg.SubscriptionName("n1", "n2"), localpg.SubscriptionName("n3", "n2")
	for range 4 {
		r.Exec("n2", `SELECT pg_logical_emit_message(false, 'test', repeat('x', 1000000)), pg_switch_wal()`)
	}
	end := pgtest.Value[string](r.cluster.Lab, "n2", `SELECT pg_current_wal_flush_lsn()::text`)
	r.Eventually("n3 needs none of that", func() error {
		r.Exec("n2", `SELECT pg_log_standby_snapshot()`)
		r.Exec("n2", `SELECT pg_logical_emit_message(true, 'test', '')`)
		if !pgtest.Value[bool](r.cluster.Lab, "n2", `SELECT restart_lsn >= $1::pg_lsn FROM pg_replication_slots WHERE slot_name = $2`, end, other) {
			return fmt.Errorf("slot %s is behind %s", other, end)
		}
		return nil
	})
	n2.SetConf("max_slot_wal_keep_size", "1MB")
	r.Must(n2.Reload())
	r.Eventually("n2 removes the WAL for n1", func() error {
		r.Exec("n2", `CHECKPOINT`)
		if s := pgtest.Value[string](r.cluster.Lab, "n2", `SELECT wal_status FROM pg_replication_slots WHERE slot_name = $1`, slot); s != "lost" {
			return fmt.Errorf("wal_status of slot %s is %s", slot, s)
		}
		return nil
	})
	n2.SetConf("max_slot_wal_keep_size", "-1")
	r.Must(n2.Reload(), r.n1.LoadData(r.truth), r.n1.Start(r.Context()))
	r.refused("rejoin_slot_lost")
	r.kill()
}

// slotDropped: the slot that n1 reads from was dropped.
func slotDropped(r *returns) {
	r.Helper()
	r.Exec("n2", `SELECT pg_drop_replication_slot($1)`, localpg.SubscriptionName("n1", "n2"))
	r.Must(r.n1.LoadData(r.truth), r.n1.Start(r.Context()))
	r.refused("rejoin_slot_missing")
	r.kill()
}

// restored: n1 from an older backup. Its log grows past what the survivors have applied, with other
// transactions under the same LSNs; it stays refused.
func restored(r *returns) {
	r.Helper()
	r.Must(r.n1.LoadData(r.backup), r.n1.Start(r.Context()))
	r.refused("behind_watermark")
	w := r.progress("n2", "n1")
	r.Eventually("the log of n1 has grown beyond the watermark", func() error {
		r.Exec("n1", `SELECT pg_logical_emit_message(true, 'test', repeat('x', 100000))`)
		if !pgtest.Value[bool](r.cluster.Lab, "n1", `SELECT pg_current_wal_flush_lsn() > $1::pg_lsn`, w) {
			return errors.New("not yet")
		}
		return nil
	})
	r.observedAgain()
	r.refused("behind_watermark")
	r.Must(r.n1.Restart(r.Context(), localpg.Immediate))
	r.observedAgain()
	r.refused("behind_watermark")
	r.kill()
}

// rebuilt: the refused node is filled from a survivor while agents and applications run, and taken
// back. It leaves n1 up.
func rebuilt(r *returns) {
	r.Helper()
	r.Must(r.n1.LoadData(r.backup), r.n1.Start(r.Context()))
	r.refused("behind_watermark")
	r.takenBack("rebuild", "n1", "--wipe")
}

// reunited: the rows of a promoted standby and of the others are made equal meanwhile.
func reunited(reason string) returned {
	return func(r *returns) {
		r.Helper()
		r.Must(r.n1.LoadData(r.standby), r.n1.BeStandby(), r.n1.Start(r.Context()))
		r.Exec("n1", `SELECT pg_promote()`)
		r.refused(reason)
		r.Exec("n1", `INSERT INTO account VALUES (70001, 'n1', 1, 'on the new timeline')`)
		r.takenBack("readmit", "n1")
		if got := pgtest.Value[int64](r.cluster.Lab, "n2", `SELECT count(*) FROM account WHERE id = 70001`); got != 1 {
			r.Error("what n1 wrote after its promotion is lost")
		}
		r.observedAgain()
		r.rejoined("n1")
	}
}

// takenBack runs `healer node ARGS` while n2 is written to. Afterwards n1 takes part.
func (r *returns) takenBack(args ...string) {
	r.Helper()
	ctx := r.Context()
	var say strings.Builder
	path := r.file("")
	stop := r.write("n2")
	code := cli.App{
		Stdin: strings.NewReader("n1\n"), Stdout: &say, Stderr: &say, NodeCommands: nodes.Commands(nil),
	}.Run(ctx, append([]string{"node", "--config", path, "--catch-up-limit", waitLimit.String()}, args...))
	if code != 0 {
		r.Fatalf("exit code %d\n%s", code, &say)
	}
	written := stop()
	r.rejoined("n1")
	for _, n := range r.Mesh.Names() {
		r.Exec(n, `INSERT INTO account SELECT max(id) + 1, $1, 1, 'after' FROM account`, n)
		r.Eventually("everybody has the row of "+n, func() error {
			for _, to := range r.Mesh.Names() {
				if r.rows(to) != r.rows(n) {
					return fmt.Errorf("%s and %s differ", to, n)
				}
			}
			return nil
		})
	}
	if got := pgtest.Value[int64](r.cluster.Lab, "n1", `SELECT count(*) FROM entry WHERE region = 'n2'`); got != written {
		r.Errorf("n1 has %d of %d transactions of n2", got, written)
	}
}
