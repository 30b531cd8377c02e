package soak

import (
	"context"
	"errors"
	"slices"

	"healer/chaos/fault"
	"healer/chaos/internal/session"
	"healer/chaos/snapshot"
	"healer/chaos/workload"
	"healer/events"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

// read reads servers and events: the events also when a server cannot be read.
func (r *run) read(ctx context.Context) (err error) {
	if r.s.Rewinds() {
		r.out.Run.Saved, err = r.lab.Saved()
	}
	return errors.Join(err, r.servers(ctx), r.events(ctx))
}

func (r *run) servers(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	all := r.lab.Names()
	reader := snapshot.Reader{Nodes: all, Namespace: workload.Namespace, Provider: func(node, subscription string) string {
		for _, n := range all {
			if subscription == localpg.SubscriptionName(node, n) {
				return n
			}
		}
		return ""
	}}
	r.out.Run.Servers = nil
	for _, n := range r.survivors() {
		conn, err := r.lab.Mesh().Node(n).Connect(ctx)
		if err != nil {
			return err
		}
		defer session.Hangup(conn)
		s, err := reader.Server(ctx, n, conn)
		if err != nil {
			return err
		}
		r.out.Run.Servers = append(r.out.Run.Servers, s)
	}
	return nil
}

// events reads the stream when it has all events that were received: these arrive a
// moment before the stream has them.
func (r *run) events(ctx context.Context) error {
	var stream []events.Event
	read := false
	err := localcluster.AwaitWithin(ctx, r.lim.Settle, func(ctx context.Context) error {
		all, err := r.lab.Past(ctx)
		if err != nil {
			return err
		}
		stream, read = all, true
		if slices.Contains(r.s.Faults(), string(fault.AgentWipe)) {
			return nil // events may be gone with the agents' files
		}
		return r.hub.checkStream(all)
	})
	r.out.Run.Events = slices.DeleteFunc(stream, func(e events.Event) bool { return r.past[e.ID] })
	if read && err != nil {
		r.log("judged all the same: %v", err)
		return nil
	}
	return err
}
