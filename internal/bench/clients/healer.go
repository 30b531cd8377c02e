package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"healer/api"
	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

// token lets the bench order a switchover; nothing but the bench reaches the agents.
const token = "a-token-for-the-bench-alone-0123456789"

// healerCluster is a mesh with its agents on the hosts. The servers run outside: agents and clients reach each
// through a proxy on its host, and the links between them have proxies that do what the network would.
type healerCluster struct {
	*site

	opts    options
	system  string
	cluster *localcluster.Cluster
	doors   map[string]*localpg.Proxy
}

func (h *healerCluster) start(ctx context.Context) (err error) {
	file := filepath.Join(h.dir, "token")
	if err := os.WriteFile(file, []byte(token), 0o600); err != nil {
		return err
	}
	agents := bench.Agents(h.opts.program, chosen(h.system), fmt.Sprintf("api: {token_file: %q}\n", file))
	agents.View = h.view
	agents.Enter = func(agent string) error { return errors.Join(h.net.Host(agent).Enter(), bench.AsService(agent)) }
	servers := localpg.Options{Names: nodes(), Major: h.opts.major, Links: true, Durable: true, Schema: schema()}
	h.cluster, err = localcluster.Start(ctx, servers, agents)
	if err != nil {
		return err
	}
	h.database, h.doors = h.cluster.Mesh.Database(), map[string]*localpg.Proxy{}
	for _, n := range nodes() {
		if err := h.place(ctx, n); err != nil {
			return err
		}
	}
	bench.DelayLinks(h.cluster.Mesh, h.rtt)
	if err := bench.StartAgents(ctx, h.cluster); err != nil {
		return err
	}
	if figures.Waits(h.system) { // the failover is to include the stores
		if err := meshWriter(h.cluster).settle(ctx); err != nil {
			return err
		}
	}
	return localcluster.Await(ctx, func(ctx context.Context) error {
		return h.cluster.Reports(ctx, localcluster.In(api.Healthy), h.cluster.Protected, func(s api.Status) error {
			if s.Primary == nil || s.Primary.Node != first || len(s.Primary.Candidates) < len(nodes()) {
				return fmt.Errorf("the role of the primary: %+v", s.Primary)
			}
			return nil
		})
	})
}

// place puts a node on its host.
func (h *healerCluster) place(ctx context.Context, node string) error {
	host, mesh := h.net.Host(node), h.cluster.Mesh
	door, err := localpg.StartProxyIn(mesh.Node(node).Addr(), func(ctx context.Context, _ string) (net.Listener, error) {
		return host.Listen(ctx, h.addr(node, serverPort))
	})
	if err != nil {
		return err
	}
	h.doors[node] = door
	return host.Expose(ctx, h.cluster.Addr(node).API, h.addr(node, checkPort))
}

func (h *healerCluster) view(_ string, a localcluster.Address) localcluster.Address {
	a.DSN = fmt.Sprintf("host=%s port=%d dbname=%s user=postgres sslmode=disable", h.net.Host(a.Node).Addr(), serverPort, h.database)
	a.Gossip, a.API, a.NATS, a.Route = h.addr(a.Node, 7941), h.addr(a.Node, checkPort), h.addr(a.Node, 4222), h.addr(a.Node, 6222)
	return a
}

func (h *healerCluster) starve() { h.cluster.Mesh.Link(first, second).Cut() }

func (h *healerCluster) lose(ctx context.Context, silent bool) error {
	if silent {
		h.cluster.Mesh.Isolate(first)
		return nil
	}
	h.doors[first].Refuse() // or it would accept connections for the dead server
	return h.cluster.KillNode(ctx, first)
}

func (h *healerCluster) switchover(ctx context.Context) error {
	_, err := api.PostSwitchover(ctx, api.NewClient(nil), h.cluster.Addr(first).API, token, api.SwitchoverRequest{Node: second})
	return err
}

func (h *healerCluster) logs() string {
	if h.cluster == nil {
		return ""
	}
	return h.cluster.Tails(20)
}

func (h *healerCluster) close() error {
	for _, door := range h.doors {
		door.Close()
	}
	if h.cluster == nil {
		return nil
	}
	return h.cluster.Close()
}
