package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"healer/internal/lab/localcluster"
	"healer/internal/lab/localnet"
	"healer/internal/lab/localpg"
)

// agents are the agents of one cluster, as processes.
type agents struct {
	*watch
	cluster *localcluster.Cluster
	// procs run the cluster's agents, because their verdicts are timed as they are logged.
	procs map[string]*process
}

// tuning is added to the clusters' files. Agents that only observe make no recovery
// slots and recover nothing, so nothing else works while a verdict is timed.
const tuning = "mode: observe\n"

// newAgents describes the agents of one of several clusters on the same servers. On the hosts of a
// virtual network, the cluster's number gives it ports of its own.
func newAgents(ctx context.Context, o options, number int, mesh *localpg.Mesh, hosts network) (*agents, error) {
	name := fmt.Sprintf("bench-%d", number+1)
	c, err := localcluster.On(ctx, mesh, localcluster.Options{Name: name, Settings: tuning})
	if err != nil {
		return nil, err
	}
	if len(hosts) > 0 {
		onHost := func(a localcluster.Address) localcluster.Address { return hostAddress(a.Node, hosts[a.Node], number) }
		if err := c.File().With(onHost).Write(c.Path()); err != nil {
			return nil, errors.Join(err, c.Close())
		}
	}
	a := &agents{watch: newWatch(name), cluster: c, procs: map[string]*process{}}
	for _, n := range mesh.Names() {
		a.procs[n] = &process{
			program: o.healer, host: hosts[n], lines: func(line []byte) { a.line(n, line) },
			args: []string{
				"agent", "--config", c.Path(), "--node", n, "--data-dir", filepath.Join(c.Dir(), n), "--log-format", "json",
			},
		}
	}
	return a, nil
}

func (a *agents) start(node string) error {
	a.forget(node)
	return a.procs[node].start()
}

func (a *agents) killAll() {
	for _, p := range a.procs {
		p.kill()
	}
}

// hostAddress returns the addresses of a node on its host.
func hostAddress(node string, host *localnet.Host, cluster int) localcluster.Address {
	at := func(i int) string { return fmt.Sprintf("%s:%d", host.Addr(), 7000+10*cluster+i) }
	return localcluster.Address{
		Node: node, Gossip: at(0), API: at(1), NATS: at(2), Route: at(3),
		DSN: fmt.Sprintf("host=%s port=%d dbname=app user=postgres sslmode=disable", host.Addr(), serverPort),
	}
}
