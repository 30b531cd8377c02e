package agent

import (
	"context"
	"time"

	"healer/api"
	"healer/events/natsbus"
	"healer/internal/agent/hooks"
	"healer/internal/agent/publish"
	"healer/internal/file/tlsfile"
	"healer/internal/setup/broker"
)

// lastEvents is how long a stopping agent waits for the stream to accept its last events. If all agents stop at the
// same time, no stream is available, and the events stay in the outbox until the next start.
const lastEvents = time.Second

// openEvents starts the embedded NATS server, unless an external one is configured, and connects to NATS. It does not
// wait for the NATS cluster or the stream to be ready.
func (a *agent) openEvents(ctx context.Context) (err error) {
	dial := broker.Dial(a.Config, "healer-"+a.Node)
	dial.Log = a.Log
	if a.Config.EmbeddedNATS() && a.self.NATS.Client != "" {
		if err := a.openBroker(ctx); err != nil {
			return err
		}
	}
	if a.broker != nil {
		dial.InProcess = a.broker
	}
	outbox, err := a.dir.Sub("outbox")
	if err != nil {
		return err
	}
	a.bus, err = natsbus.Connect(ctx, natsbus.Options{
		DialOptions: dial, Agent: a.Node, Replicas: min(3, len(a.brokers())), Dir: outbox,
	})
	if err != nil {
		return err
	}
	a.reporter = &publish.Reporter{
		Cluster: a.Config.Cluster, Node: a.Node, Log: a.Log, Bus: a.bus, Tally: api.NewTally(),
	}
	a.onClose("events", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, lastEvents)
		defer cancel()
		return a.bus.Close(ctx)
	})
	return nil
}

func (a *agent) openBroker(ctx context.Context) error {
	store, err := a.dir.Sub("jetstream")
	if err != nil {
		return err
	}
	access := natsbus.Authentication{
		TokenFile: a.Config.NATS.TokenFile, ReaderTokenFile: a.Config.NATS.ReaderTokenFile,
		Shared: hooks.Names(a.Config.Hooks),
	}
	if t := a.Config.NATS.TLS; t.CertFile != "" {
		access.TLS, err = a.certificate("nats", tlsfile.Files{Cert: t.CertFile, Key: t.KeyFile, CA: t.CAFile})
		if err != nil {
			return err
		}
	}
	var routes []string
	for _, route := range a.brokers() {
		if route != a.self.NATS.Cluster {
			routes = append(routes, route)
		}
	}
	var members []string
	for _, m := range a.Config.Members() {
		if m.NATS.Cluster != "" {
			members = append(members, m.Name)
		}
	}
	a.broker, err = natsbus.StartServer(ctx, natsbus.ServerOptions{
		Node: a.Node, Cluster: a.Config.Cluster, Client: a.listenAddrs.client.Bind.String(),
		Route:    a.listenAddrs.route.Bind.String(),
		ClientAt: a.self.NATS.Client, RouteAt: a.self.NATS.Cluster, Routes: routes, Members: members,
		StoreDir: store, Doors: access, Log: a.Log,
	})
	if err != nil {
		return err
	}
	a.onClose("NATS server", a.broker.Shutdown)
	return nil
}

// brokers returns the addresses at which the embedded NATS servers connect to each other. With an external NATS it
// returns one empty string for each node.
func (a *agent) brokers() []string {
	var routes []string
	for i, m := range a.Config.Members() {
		if m.NATS.Cluster != "" || i < len(a.Config.Nodes) {
			routes = append(routes, m.NATS.Cluster)
		}
	}
	return routes
}
