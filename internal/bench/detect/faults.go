package main

import (
	"context"
	"errors"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"healer/internal/lab/child"
	"healer/internal/lab/localnet"
)

// loss is what a fault takes away from a node.
type loss int

const (
	nothing loss = iota
	// server leaves the agent running, so plain memberlist would see nothing.
	server
	host
)

// fault is one row of the table.
type fault struct {
	name string
	lost loss
	// network gives each node a host on a network that can fail.
	network bool
	inject  injection
}

// injection keeps a fault in force while it calls watch.
type injection func(ctx context.Context, l *lab, victim string, watch func() error) error

func faults() []fault {
	return []fault{
		{name: "postmaster gets SIGKILL", lost: server, inject: killPostmaster},
		{name: "server and agent get SIGKILL", lost: host, inject: killNode},
		{name: "host vanishes, without a reset", lost: host, network: true, inject: vanish},
		{name: "server is frozen", lost: server, inject: freezeServer},
		{name: "agent is frozen", inject: freezeAgent},
		{name: "four busy processes for each core", inject: overload},
		{name: "one link drops packets one way", network: true, inject: dropOneWay},
		{name: "30% of UDP packets are lost", network: true, inject: dropUDP},
		{name: "300 ms of latency each way", network: true, inject: delay},
	}
}

func killPostmaster(ctx context.Context, l *lab, victim string, watch func() error) error {
	if err := l.Mesh.Node(victim).KillPostmaster(ctx); err != nil {
		return err
	}
	return errors.Join(watch(), l.Mesh.Kill(ctx, victim), l.StartNode(ctx, victim))
}

func killNode(ctx context.Context, l *lab, victim string, watch func() error) error {
	if err := errors.Join(l.signalMembers(victim, syscall.SIGKILL), l.KillNode(ctx, victim)); err != nil {
		return err
	}
	return errors.Join(watch(), l.StartNode(ctx, victim), l.startMembers(victim))
}

func freezeServer(ctx context.Context, l *lab, victim string, watch func() error) error {
	defer l.Mesh.Node(victim).Thaw()
	if err := l.Mesh.Node(victim).Freeze(ctx); err != nil {
		return err
	}
	return watch()
}

func freezeAgent(ctx context.Context, l *lab, victim string, watch func() error) error {
	defer l.Agent(victim).Thaw()
	if err := errors.Join(l.signalMembers(victim, syscall.SIGSTOP), l.Agent(victim).Freeze(ctx)); err != nil {
		return err
	}
	return errors.Join(watch(), l.signalMembers(victim, syscall.SIGCONT))
}

func overload(ctx context.Context, _ *lab, _ string, watch func() error) error {
	for range 4 * runtime.NumCPU() {
		cmd := exec.CommandContext(ctx, "sh", "-c", "while :; do :; done")
		cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL} // Linux shares by session
		busy, err := child.Start(cmd, nil)
		if err != nil {
			return err
		}
		defer busy.End(syscall.SIGKILL)
	}
	return watch()
}

func vanish(_ context.Context, l *lab, victim string, watch func() error) error {
	l.Mesh.Isolate(victim)
	crosses := func(p localnet.Packet) bool { return (p.From == victim) != (p.To == victim) }
	return errors.Join(l.disturb(crosses, localnet.Fate{Lost: 1}, watch), l.Mesh.Heal())
}

func dropOneWay(_ context.Context, l *lab, _ string, watch func() error) error {
	oneWay := func(p localnet.Packet) bool { return p.From == "n1" && p.To == "n3" }
	return l.disturb(oneWay, localnet.Fate{Lost: 1}, watch)
}

func dropUDP(_ context.Context, l *lab, _ string, watch func() error) error {
	return l.disturb(func(p localnet.Packet) bool { return p.UDP }, localnet.Fate{Lost: 0.3}, watch)
}

func delay(_ context.Context, l *lab, _ string, watch func() error) error {
	return l.disturb(func(localnet.Packet) bool { return true }, localnet.Fate{Delay: 300 * time.Millisecond}, watch)
}

// disturb gives some packets a fate while it calls watch.
func (l *lab) disturb(hit func(localnet.Packet) bool, fate localnet.Fate, watch func() error) error {
	defer l.net.Heal()
	l.net.Rule(func(p localnet.Packet) localnet.Fate {
		if hit(p) {
			return fate
		}
		return localnet.Fate{}
	})
	return watch()
}
