// Package agenttest gives tests a cluster with agents. It is apart from pgtest, so that a test which needs only servers
// does not have to link the agents' HTTP client.
package agenttest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// tailLines is how much of each agent's log a failed test shows.
const tailLines = 80

// Cluster gives a mesh its configuration file and its agents, which end with the test and are not
// started yet. A failed test shows their logs.
func Cluster(tb testing.TB, mesh *localpg.Mesh, o localcluster.Options) *localcluster.Cluster {
	tb.Helper()
	c, err := localcluster.On(tb.Context(), mesh, o)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if tb.Failed() && o.Program != "" {
			tb.Log(c.Tails(tailLines))
		}
		if err := c.Close(); err != nil {
			tb.Errorf("close: %v", err)
		}
	})
	return c
}

// Unattended is the cluster for a test of commands: nobody answers for its agents or for NATS.
func Unattended(tb testing.TB, mesh *localpg.Mesh) *localcluster.Cluster {
	tb.Helper()
	return Cluster(tb, mesh, localcluster.Options{Broker: "nats://" + pgtest.Addr(tb)})
}

// Build builds the healer program with these build tags. It compiles as `make build` does, so it finds
// the packages in the build cache.
func Build(path string, tags ...string) error {
	cmd := exec.CommandContext(context.Background(), "go", "build", "-trimpath", "-ldflags", "-w",
		"-tags", strings.Join(tags, ","), "-o", path, "healer/cmd/healer")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build: %w\n%s", err, out)
	}
	return nil
}
