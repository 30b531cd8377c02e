package localcluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"healer/config"
)

// TestFile loads the file that is written for the agents, with NATS embedded and outside.
func TestFile(t *testing.T) {
	f := File{Cluster: "demo", FailoverGrace: time.Minute, Settings: "mode: observe"}
	for i, n := range []string{"n1", "n2", "n3"} {
		at := func(port int) string { return fmt.Sprintf("127.0.0.1:%d", port+i) }
		f.Nodes = append(f.Nodes, Address{n, `host=` + n + ` dbname='a b' user=postgres`, at(7000), at(7010), at(7020), at(7030)})
	}
	for _, f.Broker = range []string{"", "nats://127.0.0.1:7040"} {
		c, err := config.Parse("cluster.yaml", []byte(f.String()), func(dsn string) (string, error) { return dsn, nil })
		if c == nil {
			t.Fatal(err)
		}
		for _, a := range f.Nodes {
			n, ok := c.Node(a.Node)
			if !ok || n.DSN != a.DSN || n.Gossip != a.Gossip || n.API != a.API || f.Broker == "" && (n.NATS.Client != a.NATS || n.NATS.Cluster != a.Route) {
				t.Errorf("%s was read as %+v", a.Node, n)
			}
		}
		if c.Cluster != "demo" || c.EmbeddedNATS() != (f.Broker == "") || c.Detection.FailoverGrace != time.Minute || c.Mode != config.ModeObserve {
			t.Errorf("cluster was read as %+v", c)
		}
	}
}

// An agent can be killed and started again, and one that ends by itself says why.
func TestAgentProcess(t *testing.T) {
	dir := t.TempDir()
	program := filepath.Join(dir, "agent.sh")
	if err := os.WriteFile(program, []byte("#!/bin/sh\necho started $5\nexec sleep 600\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	a := &Agent{Program: program, file: "cluster.yaml", node: "n1", dir: dir}
	for range 2 {
		if err := a.Start(); err != nil {
			t.Fatal(err)
		}
		if !a.Running() || a.Start() == nil {
			t.Error("a second process was started beside the first")
		}
		a.Kill()
		if a.Running() {
			t.Error("it outlived Kill")
		}
	}
	if err := os.WriteFile(program, []byte("#!/bin/sh\necho no such node: $5\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := a.Start(); err != nil {
		t.Fatal(err)
	}
	<-a.process().Done
	if err := a.Ended(); err == nil || !strings.Contains(err.Error(), "no such node: n1") {
		t.Errorf("it ended with the error: %v", err)
	}
}
