package clustertest

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"healer/api"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// found waits until the agents report that n1 continues from an older state, while healing is
// paused.
func (c *cluster) found(agents ...string) {
	c.Helper()
	for _, agent := range agents {
		c.Eventually(agent+" shows that n1 went back", func() error {
			s, err := c.status(agent)
			if err != nil {
				return err
			}
			n1, err := c.sees(agent, "n1")
			if err != nil {
				return err
			}
			finding := slices.ContainsFunc(n1.Findings, func(f topology.Finding) bool {
				return f.Code == "behind_watermark" && !f.Blocking && strings.HasPrefix(f.Remedy, "healer node readmit n1")
			})
			refused := slices.ContainsFunc(s.Refusals, func(r api.Refusal) bool {
				return r.Subject == "n1" && r.Reason == "paused" && strings.Contains(r.Why, "restored from an older state")
			})
			if !finding || !refused {
				return fmt.Errorf("findings %+v, refusals %+v", n1.Findings, s.Refusals)
			}
			return nil
		})
	}
}

// While no agent runs, a node is restored from an older state, and its log grows past what it lost.
// Nobody was fenced off from it. The agents find it by what the survivors had applied, fence it off
// once they may, and refuse it. What only one survivor had received from it, the other gets.
func TestNodeRewoundUnseenIsFencedOff(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	ctx, n1, backup := t.Context(), c.Mesh.Node("n1"), filepath.Join(t.TempDir(), "backup")
	try := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	try(n1.Stop(ctx, localpg.Fast), n1.SaveData(backup), n1.Start(ctx), c.Mesh.WaitStreaming(ctx))
	c.startAll()
	c.lag(20)
	r := &returns{cluster: c, n1: n1}
	r.observedAgain()
	c.mustSteer("n2", api.Pause, api.SteerRequest{Reason: "a restore"})
	for _, n := range c.Mesh.Names() {
		c.Eventually(n+" is paused", func() error {
			if s, err := c.status(n); err != nil || !s.Paused {
				return fmt.Errorf("not yet: %w", err)
			}
			return nil
		})
	}
	for _, n := range c.Mesh.Names() {
		try(c.stop(n))
	}

	held := c.progress("n2", "n1")
	try(c.Mesh.Kill(ctx, "n1"), n1.LoadData(backup), n1.Start(ctx))
	c.Exec("n1", `INSERT INTO account VALUES (70001, 'n1', 1, 'under an LSN that n2 has passed')`)
	c.Eventually("the log of n1 has grown over what it lost", func() error {
		c.Exec("n1", `SELECT pg_logical_emit_message(true, 'test', repeat('x', 100000))`)
		if !pgtest.Value[bool](c.Lab, "n1", `SELECT pg_current_wal_flush_lsn() > $1::pg_lsn`, held) {
			return errors.New("not yet")
		}
		return nil
	})
	for _, n := range c.Mesh.Names() {
		c.start(n)
	}
	c.found(c.Mesh.Names()...)
	// From now on nothing on the server shows it any more.
	c.Exec("n1", `CHECKPOINT`)
	for _, n := range c.Mesh.Names() {
		try(c.stop(n))
		c.start(n)
	}
	c.found(c.Mesh.Names()...)
	c.leftovers(0, "n2", "n3")

	c.mustSteer("n2", api.Resume, api.SteerRequest{})
	c.refusedFor("n1", "behind_watermark")
	r.fenced()
	for _, n := range []string{"n2", "n3"} {
		c.Eventually(n+" bars n1", func() error {
			if pgtest.Value[int64](c.Lab, n, `SELECT count(*) FROM pg_replication_origin WHERE roname LIKE 'healer:bar:%:n1:behind_watermark:%'`) != 1 {
				return errors.New("not yet")
			}
			return nil
		})
	}
	c.equal("n2", "n3")
	if got := pgtest.Value[int64](c.Lab, "n3", `SELECT count(*) FROM entry WHERE region = 'n1'`); got == 0 {
		t.Error("n3 was given nothing of what n1 had sent to n2 and lost")
	}
	if n, ok := c.metric("n2", `healer_refusals{reason="behind_watermark",subject="n1"}`); !ok || n != 1 {
		t.Errorf("the refusal counts %v, %t", n, ok)
	}
}
