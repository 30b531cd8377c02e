package clustertest

import (
	"bytes"
	"context"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/build"
	"healer/internal/command/cli"
	"healer/internal/command/doctor"
	"healer/internal/command/nodes"
	callback "healer/internal/command/promoted"
	"healer/internal/command/recovery"
	"healer/internal/command/repairs"
	"healer/internal/command/schemas"
	"healer/internal/command/uninstall"
	"healer/internal/command/verify"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// command runs healer with these arguments as the agents' role, and returns its exit code and
// output.
func (c *cluster) command(args ...string) (int, string) {
	c.Helper()
	path := c.file(strings.Join(c.cfg.NATSURLs(), ","))
	check := func(string) (string, error) { return "", nil }
	var said bytes.Buffer
	return cli.App{
		Stdin: strings.NewReader(""), Stdout: &said, Stderr: &said, Environ: os.Environ(), Build: build.Read("v1"), CheckDSN: check,
		Commands:     []*cobra.Command{schemas.Command(check), verify.Command(check), uninstall.Command(check), doctor.Command(check), recovery.LinkCommand(check, verify.RefreshCommand(check))},
		NodeCommands: append(nodes.Commands(check), callback.Command(check)), RecoveryCommands: recovery.Commands(check),
		RepairCommands: repairs.Commands(check),
	}.Run(c.Context(), append(args, "--config", path)), said.String()
}

// After its recovery a node is dropped and removed from the cluster file. Agents that start with
// that file, on their old directories, know three nodes, are healthy, and heal the loss of one of
// them, also while one agent has the old file.
func TestAgentsWithoutADroppedNode(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Nodes: 4}, nil)
	c.startAll()
	c.lag(20)
	for _, n := range []string{"n2", "n4"} {
		c.Mesh.Link("n1", n).Cut()
	}
	c.Exec("n1", `INSERT INTO account VALUES (60001, 'n1', 1, 'unsent')`)
	c.reported("n1", c.flushed("n1"), "n2", "n3", "n4")
	if err := c.Mesh.Kill(context.Background(), "n1"); err != nil {
		t.Fatal(err)
	}
	if err := c.stop("n1"); err != nil {
		t.Fatal(err)
	}
	c.recovered("n4", "n1", "n2", "n3", "n4")
	drop := []string{"node", "drop", "n1", "--yes"}
	for _, n := range []string{"n2", "n3", "n4"} {
		drop = append(drop, "--slot", n+"/"+localpg.SubscriptionName("n1", n))
	}
	if code, said := c.command(drop...); code != 0 || !strings.Contains(said, "WAL that exists only on n1 will be lost") {
		t.Fatalf("drop ended with %d:\n%s", code, said)
	}

	for _, n := range []string{"n2", "n3", "n4"} {
		if err := c.stop(n); err != nil {
			t.Fatal(err)
		}
	}
	old := *c.cfg
	c.cfg.Nodes = slices.DeleteFunc(slices.Clone(c.cfg.Nodes), func(n config.Node) bool { return n.Name == "n1" })
	c.startAll()
	for _, n := range []string{"n2", "n3", "n4"} {
		s, err := c.status(n)
		if err != nil || len(s.Nodes) != 3 || len(s.Refusals) > 0 || s.Current != nil {
			t.Errorf("%s: %d nodes, refusals %+v, current %+v, %v", n, len(s.Nodes), s.Refusals, s.Current, err)
		}
	}
	c.Must(c.stop("n4"))
	c.cfgs = map[string]*config.Config{"n4": &old}
	c.start("n4")
	if err := c.Mesh.Kill(context.Background(), "n2"); err != nil {
		t.Fatal(err)
	}
	c.recovered("n3", "n2", "n3", "n4")
	c.equal("n3", "n4")
}
