package clustertest

import (
	"bytes"
	"context"
	"fmt"
	"testing"

	"healer/internal/build"
	"healer/internal/command/cli"
	"healer/internal/command/recovery"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
)

// An operator may recover by hand what the agents recover at the same time. One of the two yields,
// and every transaction is applied once. The agents remember what the command cannot read from the
// lost node.
func TestRecoveryByHandBesideAgents(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.startAll()
	c.lag(100)
	ctx := context.Background()
	if err := c.Mesh.Kill(ctx, "n1"); err != nil {
		t.Fatal(err)
	}
	check := func(dsn string) (string, error) {
		e, err := postgres.ParseEndpoint(dsn)
		return e.String(), err
	}
	var out bytes.Buffer
	code := cli.App{
		Stdin: &bytes.Buffer{}, Stdout: &out, Stderr: &out, Build: build.Read("v1"),
		CheckDSN: check, RecoveryCommands: recovery.Commands(check),
	}.Run(ctx, []string{"recovery", "run", "--failed", "n1", "--yes", "--wait", "--config", c.file("")})
	if code != 0 {
		t.Fatalf("exit code %d\n%s", code, out.String())
	}
	t.Log(out.String())
	c.Eventually("nothing but the fences is left", func() error {
		for _, n := range []string{"n2", "n3"} {
			if left := pgtest.Value[int64](c.Lab, n, `SELECT (SELECT count(*) FROM pg_replication_slots WHERE slot_name LIKE 'healer%' AND slot_name !~ '_history_')
				+ (SELECT count(*) FROM pg_replication_origin WHERE roname LIKE 'healer:gap:%')
				+ (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory')`); left != 0 {
				return fmt.Errorf("%d clones, gap marks or locks on %s", left, n)
			}
		}
		return nil
	})
	c.equal("n2", "n3")
	if a, b := c.progress("n2", "n1"), c.progress("n3", "n1"); a != b {
		t.Errorf("progress of n1 is %s on n2, %s on n3", a, b)
	}
	if err := c.Mesh.Heal(); err != nil {
		t.Fatal(err)
	}
	if err := c.Mesh.Node("n1").Start(ctx); err != nil {
		t.Fatal(err)
	}
	c.rejoined("n1")
	c.CaughtUp()
	c.equal("n1", "n2", "n3")
}
