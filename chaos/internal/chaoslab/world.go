package chaoslab

import (
	"context"
	"fmt"
	"net/http"

	"healer/chaos/fault"
	"healer/events/natsbus"
	"healer/internal/lab/localpg"
	"healer/topology"
)

var _ fault.World = (*Lab)(nil)

// Nodes implements fault.World.
func (l *Lab) Nodes() []string { return l.mesh.Names() }

// SQL implements fault.World.
func (l *Lab) SQL(node string) fault.Database { return database{l.mesh.Node(node)} }

// ExecAll runs SQL on one node after the other.
func (l *Lab) ExecAll(ctx context.Context, sql string) error {
	for _, node := range l.Names() {
		if err := l.mesh.Exec(ctx, node, sql); err != nil {
			return err
		}
	}
	return nil
}

// Server implements fault.World.
func (l *Lab) Server(node string) (fault.Server, error) { return l.servers[node], nil }

// Agent implements fault.World.
func (l *Lab) Agent(node string) (fault.Agent, error) {
	return agent{l.cluster.Agent(node), l, node}, nil
}

// Wires implements fault.World.
func (l *Lab) Wires(layer fault.Layer, node, peer string) ([]fault.Wire, error) {
	switch layer {
	case fault.Replication:
		if w, ok := l.repl[pair{node, peer}]; ok {
			return []fault.Wire{w}, nil
		}
	case fault.SQL:
		return []fault.Wire{l.sql[pair{node, peer}]}, nil
	case fault.All:
		all := []fault.Wire{l.repl[pair{node, peer}], l.repl[pair{peer, node}], l.sql[pair{node, peer}], l.sql[pair{peer, node}]}
		between, err := l.between(fault.Agents, node, peer)
		return append(all, between...), err
	default:
		return l.between(layer, node, peer)
	}
	return nil, fmt.Errorf("nothing of %s flows from %s to %s", layer, node, peer)
}

func (l *Lab) between(layer fault.Layer, node, peer string) ([]fault.Wire, error) {
	if l.net == nil {
		return nil, fault.Unable("a link between agents: "+l.noNet.Error(), "run as root, with /dev/net/tun, or use the links sql and replication")
	}
	return []fault.Wire{hostLink{l, pair{node, peer}, layer}}, nil
}

// Door implements fault.World: every link has both of its ends on this machine.
func (l *Lab) Door(string, fault.Layer) (fault.Wire, bool) { return nil, false }

// Disk implements fault.World.
func (l *Lab) Disk(node string) (fault.Disk, error) {
	if l.disks.why != nil {
		return nil, fault.Unable("a small file system: "+l.disks.why.Error(), "run as root where a tmpfs may be mounted")
	}
	return disk(l.disks.at(node)), nil
}

// Able returns why a fault cannot be made here, or nil.
func (l *Lab) Able(f fault.Fault) error {
	if err := f.On(l.opts.Engine); err != nil {
		return err
	}
	switch {
	case f.Kind == fault.DiskFull:
		_, err := l.Disk(f.Node)
		return err
	case f.Kind == fault.ClockStep:
		return clockAble()
	case f.Kind == fault.NATSGone, f.Kind == fault.NATSServerLoss:
		f.Link = fault.NATS
	case f.Link == "" || f.Link == fault.SQL || f.Link == fault.Replication:
		return nil
	}
	_, err := l.between(f.Link, "", "")
	return err
}

// Subscription implements fault.World.
func (l *Lab) Subscription(node, peer string) string { return localpg.SubscriptionName(node, peer) }

// Slot implements fault.World.
func (l *Lab) Slot(node, peer string, recovery bool) string {
	if recovery {
		return topology.RecoverySlotName(l.mesh.Database(), node, peer)
	}
	return l.mesh.Slot(node, peer)
}

// Command implements fault.World.
func (l *Lab) Command(context.Context, []string) error {
	return fault.Unable("commands are for a cluster of your own", "use `healer chaos run --config FILE`")
}

// StreamLeader implements fault.World: it asks the agents.
func (l *Lab) StreamLeader(ctx context.Context) (leader string, _ error) {
	err := l.askBuses("the leader of the stream", func(b *natsbus.Client) (err error) {
		leader, err = b.Leader(ctx)
		if err == nil && l.cluster.Agent(leader) == nil {
			err = fmt.Errorf("%q is no node", leader)
		}
		return err
	})
	return leader, err
}

// get requests a page from a node's agent; the caller closes the body.
func (l *Lab) get(ctx context.Context, node, path string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+l.cluster.Addr(node).API+path, http.NoBody)
	if err != nil {
		return nil, err
	}
	return l.client.Do(req)
}
