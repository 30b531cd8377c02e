package watch

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/spf13/cobra"

	"healer/api"
	"healer/config"
	"healer/events"
	"healer/events/natsbus"
	"healer/internal/command/cli"
	"healer/internal/command/reach"
	"healer/internal/concurrent/beat"
	"healer/internal/setup/broker"
)

// source supplies the data of the view.
type source interface {
	// cluster is the cluster's name; empty if only an agent knows it.
	cluster() string
	// ask returns the agents' answers, until ctx ends.
	ask(ctx context.Context) reading
	// follow sends the events until ctx ends. The view also works without events.
	follow(ctx context.Context, send func(tea.Msg))
}

// sourceOf is the source that the flags name.
func sourceOf(cmd *cobra.Command, file, addr string, check config.DSNCheck) (source, error) {
	switch {
	case addr != "" && file != "":
		return nil, cli.Usage(cmd, errors.New("--api names the one agent to watch, so it does not go with --config: use only one of the two"))
	case addr != "":
		at, err := cli.AgentAddr(cmd, addr)
		if err != nil {
			return nil, err
		}
		client, err := cli.AgentClient(cmd, check)
		return oneAgent{addr: at, client: client}, err
	case file == "":
		return nil, cli.NoConfig(cmd)
	}
	c, err := cli.LoadConfig(cmd, file, check)
	if err != nil {
		return nil, err
	}
	client, err := cli.AgentClient(cmd, check)
	return allAgents{cfg: c, client: client}, err
}

// allAgents uses all agents of a file, and their NATS.
type allAgents struct {
	cfg    *config.Config
	client *http.Client
}

func (a allAgents) cluster() string { return a.cfg.Cluster }

// ask implements source. The status is that of the first agent in the file's order that answers, if
// possible one that has observed the mesh.
func (a allAgents) ask(ctx context.Context) reading {
	all, _ := reach.AskWith(ctx, a.cfg, a.client)
	r := reading{at: time.Now()}
	for _, name := range append(a.cfg.Names(), a.cfg.WitnessNames()...) {
		s, ok := all[name]
		switch {
		case !ok:
			r.silent = append(r.silent, name)
		case r.status == nil || (r.status.At.IsZero() && !s.At.IsZero()):
			r.status = &s
		}
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		r.status = new(r.status.WithFindingsOf(all[name]))
	}
	return r
}

// follow implements source with events from NATS.
func (a allAgents) follow(ctx context.Context, send func(tea.Msg)) {
	dial := broker.Dial(a.cfg, "healer watch")
	dial.Log = slog.New(slog.DiscardHandler)
	client, err := natsbus.Dial(ctx, dial)
	if err != nil {
		send(busState{err.Error()})
		return
	}
	defer client.Close()
	wait, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if err := client.AwaitConnection(wait); err != nil {
		send(busState{err.Error()})
	}
	if err := client.AwaitConnection(ctx); err != nil {
		return
	}
	send(busState{})
	repeat(ctx, send, func(from time.Time, take func(events.Event)) error {
		for e, err := range events.Seq(ctx, client, events.Filter{From: events.FromTime(from)}) {
			if err != nil {
				return err
			}
			take(e)
		}
		return nil
	})
}

// oneAgent uses one agent for everything.
type oneAgent struct {
	addr   string
	client *http.Client
}

func (oneAgent) cluster() string { return "" }

func (o oneAgent) ask(ctx context.Context) reading {
	r := reading{at: time.Now()}
	s, err := api.FetchStatus(ctx, o.client, o.addr)
	if err != nil {
		r.silent = []string{o.addr}
		return r
	}
	r.status = &s
	return r
}

// follow implements source with the agent's event stream.
func (o oneAgent) follow(ctx context.Context, send func(tea.Msg)) {
	repeat(ctx, send, func(from time.Time, take func(events.Event)) error {
		return api.FollowEvents(ctx, o.client, o.addr, from, func() { send(busState{}) }, take)
	})
}

// repeat reads a stream of events again whenever it ends, from the last event on.
func repeat(ctx context.Context, send func(tea.Msg), read func(from time.Time, take func(events.Event)) error) {
	from := time.Now().Add(-history)
	for ctx.Err() == nil {
		err := read(from, func(e events.Event) {
			send(happened{e})
			from = e.Time // duplicates are recognised by their ids
		})
		if err != nil && ctx.Err() == nil {
			send(busState{err.Error()})
		}
		beat.Sleep(ctx, retryEvents)
	}
}
