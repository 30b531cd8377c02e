package health

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"healer/api"
	"healer/config"
	"healer/topology"
)

// healthy is a cluster of three nodes without problems.
func healthy() Facts {
	r := Facts{Servers: map[string]Server{}, Clocks: Clocks{}}
	r.Config.Gossip.Keys, r.Config.API.ReaderTokenFile, r.Config.API.TLS.CertFile = "keys", "token", "cert"
	r.Config.Profile, r.Config.Schema = config.HandsOff, config.Schema{Heal: config.HealSchema, Triggers: true}
	names := []string{"n1", "n2", "n3"}
	for _, name := range names {
		n := topology.NodeState{Name: name, Reachable: true, Version: 180004, Database: "app"}
		for _, peer := range names {
			if peer != name {
				n.Subscriptions = append(n.Subscriptions, topology.Subscription{
					Name: "from_" + peer, Provider: peer, Enabled: true, Slot: "for_" + name, Worker: topology.WorkerIdle,
				})
				n.Slots = append(n.Slots, topology.Slot{Name: "for_" + peer, Kind: topology.SlotMesh, To: peer, WALStatus: "reserved"})
			}
		}
		r.Observation.Nodes = append(r.Observation.Nodes, n)
		r.Clocks[name] = reading(0, 0, time.Millisecond, time.Millisecond)
	}
	return r
}

// agentsOn are the agents of n1, n2 and n3 in the file.
func agentsOn(hosts ...string) (out []config.Node) {
	for i, h := range hosts {
		out = append(out, config.Node{Name: fmt.Sprintf("n%d", i+1), Gossip: h + ":7941", API: h + ":8081"})
	}
	return out
}

// receiving is the status of an agent that receives the gossip of these agents.
func receiving(names ...string) api.Status {
	s := api.Status{Witnesses: []api.Witness{{Name: "w1"}}}
	for _, name := range []string{"n1", "n2", "n3"} {
		s.Nodes = append(s.Nodes, api.Node{Name: name, AgentAlive: slices.Contains(names, name)})
	}
	s.Gossip.Missing = []api.MissingAgent{{Name: "n2", Problem: "connection refused"}}
	return s
}

func TestCheck(t *testing.T) {
	for name, c := range map[string]struct {
		spoil func(r Facts) Facts
		want  []string
	}{
		"healthy":                     {func(r Facts) Facts { return r }, nil},
		"a file without a profile":    {func(r Facts) Facts { r.Config.Profile = ""; return r }, []string{" info no_profile"}},
		"a file without ddl_triggers": {func(r Facts) Facts { r.Config.Schema.Triggers = false; return r }, []string{" info no_ddl_triggers"}},
		"a server that is away": {func(r Facts) Facts {
			r.Observation.Nodes[2] = topology.NodeState{Name: "n3", Problem: "refused"}
			return r
		}, []string{"n3 blocking unreachable"}},
		"a server that has lost what it had sent": {func(r Facts) Facts {
			r.Observation.Nodes[0].Identity, r.Observation.Nodes[0].Flushed = topology.Identity{SystemID: 1, Timeline: 1}, 90
			r.Observation.Nodes[1].Subscriptions[0].Progress = 100
			return r
		}, []string{"n1 blocking behind_watermark"}},
		"agents of two versions": {func(r Facts) Facts {
			r.Agents = map[string]api.Status{"n1": {Version: "v1"}, "n2": {Version: "v2"}}
			return r
		}, []string{" info mixed_versions"}},
		"an agent whose gossip is not received": {func(r Facts) Facts {
			r.Config.Nodes, r.Agents = agentsOn("db1", "db2", "db3"), map[string]api.Status{"n1": receiving("n1", "n3"), "n2": receiving("n2"), "n3": receiving("n1", "n3")}
			return r
		}, []string{"n1 blocking agent_unheard", "n2 blocking agent_unheard", "n3 blocking agent_unheard"}},
		"an agent that does not run, and a witness": {func(r Facts) Facts {
			r.Config.Witnesses = []config.Witness{{Name: "w1", Gossip: "w:7941"}}
			r.Config.Nodes, r.Agents = agentsOn("db1", "db2", "db3"), map[string]api.Status{"n1": receiving("n1", "n3"), "n3": receiving("n1", "n3")}
			return r
		}, []string{"n2 warning agent_silent", " warning agent_silent"}},
		"agents that receive each other's gossip": {func(r Facts) Facts {
			r.Config.Nodes, r.Agents = agentsOn("db1", "db2", "db3"), map[string]api.Status{"n1": receiving("n1", "n2", "n3"), "n2": receiving("n1", "n2", "n3")}
			return r
		}, nil},
		"no agents yet": {func(r Facts) Facts { r.Config.Nodes = agentsOn("db1", "db2", "db3"); return r }, nil},
		"agents that have run, and are all gone": {func(r Facts) Facts {
			n := &r.Observation.Nodes[1]
			n.Slots = append(n.Slots, topology.Slot{Name: "history", Kind: topology.SlotHistory, WALStatus: "reserved"})
			return r
		}, []string{" warning agents_silent"}},
		"a question that one agent knows of": {func(r Facts) Facts {
			asking := receiving("n1", "n2", "n3")
			asking.State, asking.Reasons = api.Critical, []string{"choose"}
			r.Config.Nodes, r.Agents = agentsOn("db1", "db2", "db3"), map[string]api.Status{"n1": receiving("n1", "n2", "n3"), "n2": asking}
			return r
		}, []string{" warning status_critical"}},
		"a role that may not subscribe": {func(r Facts) Facts {
			r.Servers["n2"] = Server{CannotSubscribe: &topology.Fault{Hint: "GRANT", Err: errors.New("it may not")}}
			return r
		}, []string{"n2 warning readmit_rights"}},
		"an agent that each host finds on itself": {func(r Facts) Facts {
			r.Config.Nodes = agentsOn("localhost", "db2", "127.0.1.1")
			return r
		}, []string{"n1 warning address_local", "n3 warning address_local"}},
		"a cluster on one host": {func(r Facts) Facts { r.Config.Nodes = agentsOn("localhost", "127.0.0.1", "127.0.0.2"); return r }, nil},
		"an old and a new server": {func(r Facts) Facts {
			r.Observation.Nodes[0].Version, r.Observation.Nodes[1].Version = 150012, 190000
			r.Observation.Nodes[0].Findings = []topology.Finding{{Code: "version", Blocking: true, Detail: "too old", Remedy: "upgrade"}}
			return r
		}, []string{"n1 blocking version", "n2 warning version", "n2 warning release_untested"}},
		"findings, the gravest first": {func(r Facts) Facts {
			r.Observation.Nodes[1].Findings = []topology.Finding{
				{Code: "free_slots", Detail: "few", Remedy: "more"}, {Code: "wal_level", Detail: "no", Remedy: "yes", Blocking: true},
			}
			return r
		}, []string{"n2 blocking wal_level", "n2 warning free_slots"}},
		"subscriptions that nobody could read": {func(r Facts) Facts {
			r.Observation.Nodes[0].Subscriptions = nil
			r.Observation.Nodes[0].Findings = []topology.Finding{{Code: "engine_unread", Blocking: true, Detail: "no superuser", Remedy: "make it one"}}
			return r
		}, []string{"n1 blocking engine_unread"}},
		"no subscription": {func(r Facts) Facts {
			r.Observation.Nodes[0].Subscriptions = r.Observation.Nodes[0].Subscriptions[:1]
			return r
		}, []string{"n1 blocking link_missing"}},
		"one from somewhere": {func(r Facts) Facts {
			r.Observation.Nodes[0].Subscriptions[1].Provider = ""
			return r
		}, []string{"n1 blocking provider_unknown"}},
		"one from outside": {func(r Facts) Facts {
			r.Observation.Nodes[0].Subscriptions = append(r.Observation.Nodes[0].Subscriptions, topology.Subscription{Name: "prices", Enabled: true})
			return r
		}, []string{"n1 warning provider_unknown"}},
		"disabled by a fence": {func(r Facts) Facts {
			r.Observation.Nodes[0].Subscriptions[0].Enabled = false
			r.Observation.Nodes[0].Fences = []topology.Fence{{Origin: "n2"}}
			return r
		}, []string{"n1 info fenced"}},
		"disabled by hand": {func(r Facts) Facts {
			n := &r.Observation.Nodes[0]
			n.Subscriptions[0].Enabled = false
			n.Findings = []topology.Finding{{Code: topology.FindingLinkDisabled, Detail: "disabled", Remedy: "enable it"}}
			return r
		}, []string{"n1 warning subscription_disabled"}},
		"without a worker": {func(r Facts) Facts {
			r.Observation.Nodes[0].Subscriptions[0].Worker = topology.WorkerNone
			return r
		}, []string{"n1 warning no_worker"}},
		"slots that are gone and lost": {func(r Facts) Facts {
			r.Observation.Nodes[1].Slots[0].WALStatus = "lost"
			r.Observation.Nodes[2].Slots = nil
			return r
		}, []string{"n1 blocking slot_lost", "n1 blocking slot_missing", "n2 blocking slot_missing"}},
		"what only this asks": {func(r Facts) Facts {
			r.Servers["n2"] = Server{Keyless: []KeylessTable{{"public.log", "default"}}, Patroni: true, Err: errors.New("timeout")}
			return r
		}, []string{"n2 warning not_asked", "n2 warning no_key", "n2 warning patroni"}},
		"a publication without all changes, and one for somebody else": {func(r Facts) Facts {
			r.Observation.Nodes[0].Subscriptions[0].Publications = []string{"mesh"}
			r.Servers["n2"] = Server{Partial: []PartialPublication{{"mesh", "truncate"}, {"archive", "delete"}}}
			return r
		}, []string{"n2 warning published_in_part"}},
		"clocks": {func(r Facts) Facts {
			r.Clocks["n3"] = reading(300*time.Millisecond, 0, time.Millisecond, time.Millisecond)
			return r
		}, []string{"n3 warning clock"}},
		"clocks that may be the same": {func(r Facts) Facts {
			r.Clocks["n3"] = reading(3*time.Second, 0, 3*time.Second, 3*time.Second)
			return r
		}, nil},
		"two nodes alone": {func(r Facts) Facts {
			r.Config.Nodes = agentsOn("db1", "db2")
			return r
		}, []string{" warning no_witness"}},
	} {
		var got []string
		for _, p := range Examine(c.spoil(healthy())) {
			got = append(got, fmt.Sprintf("%s %s %s", p.Node, p.Severity, p.Code))
			if p.Detail == "" || p.Remedy == "" {
				t.Errorf("%s: %s without a detail or a remedy", name, p.Code)
			}
		}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

// A standby is worth a word unless the file says what follows its promotion.
func TestStandby(t *testing.T) {
	for _, said := range []bool{false, true} {
		r := healthy()
		r.Servers["n1"] = Server{Standby: true}
		if said {
			r.Config.Recovery.Readmit = config.ReadmitByAgents
		}
		problems := Examine(r)
		if said != (len(problems) == 0) || !said && problems[0].Code != "standby" {
			t.Errorf("with readmission by agents %t: %+v", said, problems)
		}
	}
}

// Patroni needs the plugins of the slots that the node's engine has.
func TestPatronisSlots(t *testing.T) {
	for engine, want := range map[string]string{
		"":          "ignore_slots: [{type: logical, database: app, plugin: pgoutput}]",
		"pglogical": "ignore_slots: [{type: logical, database: app, plugin: pgoutput}, {type: logical, database: app, plugin: pglogical_output}]",
		"spock":     "ignore_slots: [{type: logical, database: app, plugin: spock_output}]",
	} {
		r := healthy()
		r.Observation.Nodes[0].Engine = engine
		r.Servers["n1"] = Server{Patroni: true}
		problems := Examine(r)
		if len(problems) != 1 || problems[0].Code != "patroni" || !strings.HasSuffix(problems[0].Remedy, want) {
			t.Errorf("engine %q: %+v, want %s", engine, problems, want)
		}
	}
}

// Remedies for a mesh of an extension use that extension's commands.
func TestRemediesOfExtensions(t *testing.T) {
	for engine, want := range map[string][]string{
		"pglogical": {"pglogical.create_subscription("},
		"spock":     {"zodan.sql"},
	} {
		r := healthy()
		for i := range r.Observation.Nodes {
			r.Observation.Nodes[i].Engine, r.Observation.Nodes[i].Version = engine, 150012
		}
		if problems := Examine(r); len(problems) != 0 {
			t.Errorf("%s on PostgreSQL 15: %+v", engine, problems)
		}
		n1 := &r.Observation.Nodes[0]
		n1.Subscriptions = n1.Subscriptions[1:]
		r.Observation.Nodes[2].Slots = nil
		said := fmt.Sprintf("%+v", Examine(r))
		for _, w := range append(want, "reload the data of n1") {
			if !strings.Contains(said, w) {
				t.Errorf("%s: no %q in %s", engine, w, said)
			}
		}
		if strings.Contains(said, "node rebuild") || strings.Contains(said, "ALTER SUBSCRIPTION") {
			t.Errorf("%s: the words of another engine: %s", engine, said)
		}
	}
}
