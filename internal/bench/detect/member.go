package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"

	"healer/internal/bench/figures"
	"healer/internal/lab/localnet"
	"healer/internal/lab/localpg"
	"healer/postgres"
)

const (
	// memberCommand is the first argument of this program as a plain member.
	memberCommand = "member"
	// A member has memberlist's defaults for a LAN, or is tuned to the agents' intervals.
	lan, tuned = "lan", "tuned"
)

// member is a process of plain memberlist.
type member struct {
	node, log string
	args      []string
	host      *localnet.Host // nil on the loopback
	program   *localnet.Program
}

func (m *member) start() error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	m.program, err = m.host.Start(m.log, nil, self, m.args...)
	return err
}

// addMembers starts a member of one kind on each node.
func (l *lab) addMembers(ctx context.Context, kind string, outcome *figures.Outcome) error {
	var addrs []string
	for _, node := range nodes() {
		addr, release, err := localpg.LeaseAddr(ctx)
		if err != nil {
			return err
		}
		context.AfterFunc(ctx, release)
		if l.net != nil {
			addr = l.onHost(node, int(netip.MustParseAddrPort(addr).Port()))
		}
		addrs = append(addrs, addr)
	}
	g := group{map[string]string{}, outcome}
	l.groups = append(l.groups, g)
	for _, node := range nodes() {
		g.logs[node] = filepath.Join(l.Dir(), node+"-"+kind+".log")
		m := &member{node: node, log: g.logs[node], args: append([]string{memberCommand, kind, node}, addrs...)}
		if l.net != nil {
			m.host = l.net.Host(node)
		}
		l.members = append(l.members, m)
		if err := m.start(); err != nil {
			return err
		}
	}
	return g.awaitUp(ctx)
}

func (l *lab) startMembers(node string) error { return l.eachMember(node, (*member).start) }

func (l *lab) signalMembers(node string, signal syscall.Signal) error {
	return l.eachMember(node, func(m *member) error { return m.program.Signal(signal) })
}

func (l *lab) eachMember(node string, do func(*member) error) (err error) {
	for _, m := range l.members {
		if m.node == node {
			err = errors.Join(err, do(m))
		}
	}
	return err
}

// runMember is the member's process. The addresses are in the order of the nodes.
func runMember(ctx context.Context, kind, node string, addrs []string, out io.Writer) error {
	conf := memberlist.DefaultLANConfig()
	if kind == tuned {
		conf.ProbeInterval, conf.ProbeTimeout = 200*time.Millisecond, 100*time.Millisecond
		conf.GossipInterval = 50 * time.Millisecond
	}
	own := netip.MustParseAddrPort(addrs[slices.Index(nodes(), node)])
	conf.Name = node
	conf.BindAddr, conf.BindPort = own.Addr().String(), int(own.Port())
	conf.AdvertiseAddr, conf.AdvertisePort = conf.BindAddr, conf.BindPort
	conf.DeadNodeReclaimTime = time.Second
	conf.LogOutput = io.Discard
	conf.Events = memberEvents{slog.New(slog.NewTextHandler(out, nil))}
	list, err := memberlist.Create(conf)
	for ; err == nil; err = postgres.Pause(ctx, time.Second) {
		for i, peer := range nodes() {
			if !slices.ContainsFunc(list.Members(), func(n *memberlist.Node) bool { return n.Name == peer }) {
				_, _ = list.Join(addrs[i : i+1]) // memberlist itself gives up on a dead member
			}
		}
	}
	return err
}

// memberEvents logs the verdicts of a memberlist as an agent logs its own.
type memberEvents struct{ log *slog.Logger }

// NotifyJoin implements memberlist.EventDelegate.
func (e memberEvents) NotifyJoin(n *memberlist.Node) {
	e.log.Info("verdict", "node", n.Name, "life", up)
}

// NotifyLeave implements memberlist.EventDelegate.
func (e memberEvents) NotifyLeave(n *memberlist.Node) {
	e.log.Info("verdict", "node", n.Name, "life", failed)
}

// NotifyUpdate implements memberlist.EventDelegate.
func (e memberEvents) NotifyUpdate(*memberlist.Node) {}
