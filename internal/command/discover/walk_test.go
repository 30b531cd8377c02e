package discover

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"healer/config"
	"healer/postgres/conninfo"
	"healer/topology"
)

// world is a set of simulated servers, by host:port.
type world map[string]server

func (w world) read(_ context.Context, dsn conninfo.Params) (server, error) {
	s, ok := w[dsn.Get("host")+":"+port(dsn)]
	if !ok {
		return server{}, &topology.Fault{Code: "unreachable", Err: errors.New("connection refused")}
	}
	return s, s.fit()
}

// meshOf makes hosts that read from each other.
func meshOf(hosts ...string) world {
	w := world{}
	for i, to := range hosts {
		s := server{
			identity: identity{SystemID: fmt.Sprint(100 + i), StartedAt: "1", Database: "app"},
			Role:     "healer", Version: 180004, Readable: true, ClusterName: "18/main",
		}
		for _, from := range hosts {
			if to == from {
				continue
			}
			s.Subscriptions = append(s.Subscriptions, subscription{
				Name: "on_" + to + "_of_" + from, Slot: "on_" + to + "_of_" + from, Enabled: true, Origin: "none",
				ConnInfo: "host=" + from + " dbname=app user=repl password=s3cret",
			})
			s.Slots = append(s.Slots, slot{Name: "on_" + from + "_of_" + to, Plugin: "pgoutput"})
		}
		w[to+":5432"] = s
	}
	return w
}

// change edits one of the servers.
func (w world) change(host string, edit func(*server)) world {
	s := w[host+":5432"]
	edit(&s)
	w[host+":5432"] = s
	return w
}

func from(sub *server, name, conninfo string) {
	sub.Subscriptions = append(sub.Subscriptions, subscription{Name: name, Slot: name, Enabled: true, Origin: "none", ConnInfo: conninfo})
}

func discover(t *testing.T, w world, dsn string, ignored ...string) (plan, error) {
	t.Helper()
	given, err := conninfo.Parse(dsn)
	if err != nil {
		t.Fatal(err)
	}
	walk := walk{given: given, ignored: ignored, reader: w.read}
	m, err := walk.find(t.Context())
	if err != nil {
		return plan{}, err
	}
	p := planOf("app", m, ports{7941, 8081, 4222, 6222}, nil)
	text := p.text()
	if strings.Contains(text, "s3cret") {
		t.Errorf("the password is in the file:\n%s", text)
	}
	if _, err := config.Parse("healer.yaml", []byte(text), func(s string) (string, error) {
		d, err := conninfo.Parse(s)
		return address(d), err
	}); err != nil {
		t.Errorf("the file cannot be used: %v\n%s", err, text)
	}
	return p, nil
}

// TestWalk starts at each node of a mesh: the files differ only in their order.
func TestWalk(t *testing.T) {
	for _, start := range []string{"a", "b", "c"} {
		p, err := discover(t, meshOf("a", "b", "c"), "host="+start+" dbname=app user=healer password=s3cret passfile=/p")
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, n := range p.Nodes {
			got = append(got, strings.Join([]string{n.Name, n.DSN, n.Gossip, n.API, n.Client, n.Route, strings.Join(n.Reads, "+")}, " "))
		}
		want := []string{
			"a host=a dbname=app user=healer passfile=/p a:7941 a:8081 a:4222 a:6222 b+c",
			"b host=b dbname=app user=healer passfile=/p b:7941 b:8081 b:4222 b:6222 a+c",
			"c host=c dbname=app user=healer passfile=/p c:7941 c:8081 c:4222 c:6222 a+b",
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("from %s:\n%s", start, diff)
		}
	}
}

// TestNotes has meshes with something that has to be reported.
func TestNotes(t *testing.T) {
	for _, c := range []struct {
		name  string
		world world
		want  string
		nodes int
	}{
		{"a source that reads from nobody", func() world {
			w := meshOf("a", "b", "up")
			w.change("up", func(s *server) { s.Subscriptions = nil })
			return w
		}(), "up:5432/app publishes to the mesh but does not subscribe to it", 2},
		{"every origin", meshOf("a", "b").change("a", func(s *server) {
			from(s, "all", "host=x dbname=app")
			s.Subscriptions[1].Origin = "any"
		}), `subscription all on a:5432/app does not count, because it also receives changes that its publisher got from other nodes`, 2},
		{"a reader outside", meshOf("a", "b").change("b", func(s *server) {
			s.Slots = append(s.Slots, slot{Name: "warehouse", Application: "dw", Client: "10.0.0.9"}, slot{Name: "spock_app_recovery_b_a"})
		}), "slot warehouse on b:5432/app does not belong to any node in the configuration file, but dw at 10.0.0.9", 2},
		{"a link that is missing", meshOf("a", "b", "c").change("c", func(s *server) { s.Subscriptions = s.Subscriptions[1:] }), "c:5432/app has no subscription to a:5432/app", 3},
		{"a disabled one", meshOf("a", "b").change("b", func(s *server) { s.Subscriptions[0].Enabled = false }), "subscription on_b_of_a on b:5432/app is disabled", 2},
		{"another address", func() world {
			w := meshOf("a", "b", "c")
			w["bouncer:6432"] = w["a:5432"]
			return w.change("c", func(s *server) { s.Subscriptions[0].ConnInfo = "host=bouncer port=6432 dbname=app" })
		}(), "subscriptions connect to a at bouncer:6432/app, but this file has a:5432/app", 3},
		{"a copy of a server", meshOf("a", "b").change("b", func(s *server) { s.SystemID, s.StartedAt = "100", "2" }), "a and b have the same system identifier", 2},
		{"two nodes", meshOf("a", "b"), "two nodes need a witness", 2},
		{"a password", meshOf("a", "b"), "no password is in this file", 2},
	} {
		p, err := discover(t, c.world, "host=a user=healer password=s3cret")
		if err != nil {
			t.Errorf("%s: %v", c.name, err)
			continue
		}
		if len(p.Nodes) != c.nodes || !strings.Contains(strings.Join(p.Notes, "\n"), c.want) || !strings.Contains(p.text(), c.want) {
			t.Errorf("%s: %d nodes, notes:\n%s\nwant %d and %q", c.name, len(p.Nodes), strings.Join(p.Notes, "\n"), c.nodes, c.want)
		}
	}
	quiet, err := discover(t, meshOf("a", "b", "c"), "host=a user=healer")
	if err != nil || len(quiet.Notes) != 2 {
		t.Errorf("a mesh as it should be: %v %q", err, quiet.Notes)
	}
}

// TestRefused has errors and their remedies.
func TestRefused(t *testing.T) {
	for _, c := range []struct {
		name       string
		world      world
		ignore     []string
		want, hint string
	}{
		{"nobody there", world{}, nil, "connection refused", ""},
		{
			"a peer is away", func() world { w := meshOf("a", "b", "c"); delete(w, "c:5432"); return w }(), nil,
			"cannot query the server at c:5432/app, the publisher of subscription on_a_of_c on a:5432/app: connection refused", "--ignore on_a_of_c",
		},
		{
			"not allowed", meshOf("a", "b").change("b", func(s *server) { s.Readable, s.Subscribes = false, true }), nil,
			"role healer may not read pg_subscription.subconninfo", `GRANT SELECT (subconninfo) ON pg_catalog.pg_subscription TO "healer";`,
		},
		{"a standby", meshOf("a", "b").change("a", func(s *server) { s.InRecovery = true }), nil, "it is a standby", "connect to its primary"},
		{"old", meshOf("a", "b").change("a", func(s *server) { s.Version = 150003 }), nil, "it runs PostgreSQL 15.3", "16 or later"},
		{"every origin", meshOf("a", "b").change("a", func(s *server) { s.Subscriptions[0].Origin = "any" }), nil, "SET (origin = none)", "origin = none"},
		{"bdr", meshOf("a").change("a", func(s *server) { s.Engines = []string{"bdr"} }), nil, "the unsupported extension bdr", "pglogical and Spock"},
		{"pglogical as a stranger", meshOf("a", "b").change("a", func(s *server) { s.Engines = []string{"pglogical"} }), nil, "is not a superuser", "SUPERUSER"},
		{"Spock as a stranger", meshOf("a", "b").change("a", func(s *server) { s.Engines = []string{"spock"} }), nil, "required to administer spock", "SUPERUSER"},
		{"old pglogical", meshOf("a", "b").change("a", func(s *server) { s.Engines, s.Version = []string{"pglogical"}, 140001 }), nil, "it runs PostgreSQL 14.1", "15 or later"},
		{"strange", meshOf("a", "b").change("a", func(s *server) { s.Subscriptions[0].ConnInfo = "nonsense" }), nil, "on_a_of_b on a:5432/app: its connection string", ""},
	} {
		_, err := discover(t, c.world, "host=a user=healer", c.ignore...)
		if err == nil {
			t.Errorf("%s: no error", c.name)
			continue
		}
		var f *topology.Fault
		hint := ""
		if errors.As(err, &f) {
			hint = f.Hint
		}
		if !strings.Contains(err.Error(), c.want) || !strings.Contains(hint, c.hint) {
			t.Errorf("%s: %v (%s)", c.name, err, hint)
		}
	}
}

// TestIgnored ignores a subscription that would cause an error.
func TestIgnored(t *testing.T) {
	w := meshOf("a", "b").change("a", func(s *server) { from(s, "gone", "host=gone dbname=app") })
	p, err := discover(t, w, "host=a user=healer", "gone")
	if err != nil || len(p.Nodes) != 2 || !strings.Contains(strings.Join(p.Notes, "\n"), "subscription gone on a:5432/app was skipped") {
		t.Errorf("%v: %+v", err, p)
	}
}

// talk makes the subscription of one server read from the slot of the same name on another.
func (w world) talk(reader, provider, name string, at topology.LSN) {
	w.change(reader, func(s *server) {
		for i := range s.Subscriptions {
			if s.Subscriptions[i].Name == name {
				s.Subscriptions[i].Received = at
			}
		}
	})
	w.change(provider, func(s *server) {
		for i := range s.Slots {
			if s.Slots[i].Name == name {
				s.Slots[i].Application, s.Slots[i].Written, s.Slots[i].Sent = name, at, at
			}
		}
	})
}

// TestConnectionStringsOfOneHost: b reads from c through a tunnel on its own host. From here no
// server, or another one, answers at that port.
func TestConnectionStringsOfOneHost(t *testing.T) {
	for name, port := range map[string]string{"nobody answers": "7000", "another node answers": "5433"} {
		w := meshOf("a", "b", "c")
		for _, h := range []string{"a", "b", "c"} {
			w.change(h, func(s *server) {
				for i := range s.Subscriptions {
					s.Subscriptions[i].ID = uint32(i + 1)
				}
			})
		}
		w["b:5433"] = w["a:5432"]
		w.change("b", func(s *server) {
			for i := range s.Subscriptions {
				if s.Subscriptions[i].Name == "on_b_of_c" {
					s.Subscriptions[i].ConnInfo = "host=localhost port=" + port + " dbname=app"
				}
			}
		})
		if _, err := discover(t, w, "host=a dbname=app"); err == nil || !strings.Contains(err.Error(), "on_b_of_c") {
			t.Errorf("%s: the provider of on_b_of_c is unknown: %v", name, err)
		}
		w.talk("b", "c", "on_b_of_c", 900)
		p, err := discover(t, w, "host=a dbname=app")
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		for _, n := range p.Nodes {
			if n.Name == "b" && !cmp.Equal(n.Reads, []string{"a", "c"}) {
				t.Errorf("%s: b reads from %v", name, n.Reads)
			}
		}
	}
}

// The file has all servers of a node, also if the walk begins at one of them, and one host for its agent.
func TestSeveralHosts(t *testing.T) {
	t.Parallel()
	w := meshOf("a", "b", "c").change("b", func(s *server) { s.Subscriptions[0].ConnInfo = "postgresql://repl@a:5432,a2:5433/app" })
	w["a,a2:5432,5433"] = w["a:5432"]
	for _, start := range []string{"host=a", "host=c", "host=a,a2 port=5432,5433"} {
		given, err := conninfo.Parse(start + " dbname=app user=healer")
		if err != nil {
			t.Fatal(err)
		}
		m, err := (&walk{given: given, reader: w.read}).find(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		nodes := planOf("app", m, ports{gossip: 7946}, nil).Nodes
		want := []string{"host=a,a2 port=5432,5433 dbname=app user=healer target_session_attrs=read-write", "a:5432,a2:5433/app", "a:7946", "host=b dbname=app user=healer"}
		if diff := cmp.Diff(want, []string{nodes[0].DSN, nodes[0].Server, nodes[0].Gossip, nodes[1].DSN}); diff != "" {
			t.Errorf("from %s:\n%s", start, diff)
		}
	}
}
