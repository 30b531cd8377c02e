package agent

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"strings"
	"testing"

	"healer/config"
	"healer/internal/setup/listen"
)

// TestPlaces: if the agent's own name is a loopback address, as on Debian, others can still reach
// every port, and the log says so. Ports that are not in the cluster file are not opened.
func TestPlaces(t *testing.T) {
	t.Parallel()
	cfg := &config.Config{
		Nodes: []config.Node{
			{Name: "n1", Gossip: "db1:7941", API: "db1:8081", NATS: config.NodeNATS{Client: "db1:4222", Cluster: "db1:6222"}},
			{Name: "n2", Gossip: "db2:7941", API: "db2:8081", NATS: config.NodeNATS{Client: "db2:4222", Cluster: "db2:6222"}},
		},
		Witnesses: []config.Witness{{Name: "w1", Gossip: "10.0.0.9:7941", API: "10.0.0.9:8081", Listen: "10.0.0.8"}},
	}
	names := map[string]string{"db1": "127.0.1.1", "db2": "10.0.0.2"}
	var log bytes.Buffer
	open := func(name string) listenAddrs {
		self, err := ownEntry(Options{Config: cfg, Node: name, Witness: name == "w1"})
		if err != nil {
			t.Fatal(err)
		}
		a := &agent{Options: Options{Config: cfg, Node: name, Log: slog.New(slog.NewTextHandler(&log, nil))}, self: self, host: listen.Host{
			Lookup: func(_ context.Context, name string) ([]netip.Addr, error) {
				return []netip.Addr{netip.MustParseAddr(names[name])}, nil
			},
			Toward: func(context.Context, netip.Addr) (netip.Addr, error) { return netip.MustParseAddr("10.0.0.1"), nil },
			Has:    func(context.Context, netip.Addr) error { return errors.New("it is another host's") },
		}}
		if err := a.resolveListenAddrs(t.Context()); err != nil {
			t.Fatal(err)
		}
		return a.listenAddrs
	}
	at := func(p listen.Place) string { return p.Bind.String() + " " + p.Reached.String() }
	got := open("n1")
	for want, p := range map[string]listen.Place{
		"0.0.0.0:7941 10.0.0.1:7941": got.gossip, "0.0.0.0:8081 10.0.0.1:8081": got.api,
		"0.0.0.0:4222 10.0.0.1:4222": got.client, "0.0.0.0:6222 10.0.0.1:6222": got.route,
	} {
		if at(p) != want {
			t.Errorf("got %s: want %s", at(p), want)
		}
	}
	if !strings.Contains(log.String(), "listens on all addresses") {
		t.Errorf("the log says %s", log.String())
	}
	if w := open("w1"); at(w.gossip) != "10.0.0.8:7941 10.0.0.9:7941" || w.client.Bind.IsValid() {
		t.Errorf("the witness: %+v", w)
	}
}
