package agent

import (
	"context"
	"net/netip"

	"healer/config"
	"healer/internal/setup/listen"
)

// listenAddrs are the addresses at which the agent listens. They may differ from the addresses in the configuration
// file, which are those that other hosts connect to.
type listenAddrs struct {
	gossip, api, client, route listen.Place
}

// resolveListenAddrs determines the addresses to listen at, before any port is opened.
func (a *agent) resolveListenAddrs(ctx context.Context) error {
	m := listen.Member{Name: a.Node}
	if a.self.Listen != "" {
		var err error
		m.Listen, err = netip.ParseAddr(a.self.Listen)
		if err != nil {
			return err
		}
	}
	for _, p := range []struct {
		to *listen.Place
		of func(config.Witness) string
	}{
		{&a.listenAddrs.gossip, func(w config.Witness) string { return w.Gossip }},
		{&a.listenAddrs.api, func(w config.Witness) string { return w.API }},
		{&a.listenAddrs.client, func(w config.Witness) string { return w.NATS.Client }},
		{&a.listenAddrs.route, func(w config.Witness) string { return w.NATS.Cluster }},
	} {
		addr := p.of(a.self)
		if addr == "" {
			continue // an external NATS
		}
		var others []string
		for _, w := range a.Config.Members() {
			if at := p.of(w); w.Name != a.Node && at != "" {
				others = append(others, at)
			}
		}
		var err error
		*p.to, err = a.host.Place(ctx, m, addr, others)
		if err != nil {
			return err
		}
	}
	if a.listenAddrs.gossip.Widened {
		a.Log.Warn("the agent's host name resolves to a loopback address here, so the agent listens on all addresses",
			"address", a.self.Gossip, "found_at", a.listenAddrs.gossip.Reached,
			"remedy", "to listen on one address only, map the host name to that address in this host's /etc/hosts")
	}
	return nil
}
