package api_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"healer/api"
	"healer/control"
	"healer/events"
	"healer/topology"
)

// healthy is a mesh of three in which nothing is wrong.
func healthy() api.Status {
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	s := api.Status{
		Cluster: "app", Agent: "n1", Mode: "auto", Version: "v1.2.3", At: at,
		NATS: api.NATS{Connected: true, StreamReady: true}, Feeds: []api.Feed{},
	}
	names := []string{"n1", "n2", "n3"}
	for _, name := range names {
		n := api.Node{Name: name, Life: api.LifeUp, Since: at, AgentAlive: true, Reachable: true, Ready: true, Version: 180004}
		for _, peer := range names {
			if peer == name {
				continue
			}
			n.Subscriptions = append(n.Subscriptions, api.Subscription{
				Name: name + "_from_" + peer, Provider: peer, Enabled: true, Worker: topology.WorkerIdle,
			})
			s.Progress = append(s.Progress, api.Progress{Origin: peer, Node: name, LSN: 0x1000})
			s.Slots = append(s.Slots, api.Slot{
				Node: name, For: peer, Name: topology.RecoverySlotName("app", name, peer), Kind: topology.SlotRecovery,
				Confirmed: 0x900, RetainedBytes: 4096, WALStatus: "reserved",
			})
		}
		s.Nodes = append(s.Nodes, n)
	}
	return s
}

func TestAssess(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		spoil   func(s *api.Status)
		state   api.State
		reasons []string
	}{
		"nothing wrong": {func(*api.Status) {}, api.Healthy, []string{}},
		"never observed": {
			func(s *api.Status) { s.At = time.Time{} },
			api.Unknown,
			[]string{"the mesh has not been observed yet"},
		},
		"taken back after it failed again and again": {
			func(s *api.Status) {
				s.Nodes[1].Conditions = []api.Condition{{Code: "flapping", Severity: events.Warning, Text: "the node fails again and again"}}
				s.Nodes[1].Flapping = &api.Flapping{Failures: 4, HoldDown: api.Duration(10 * time.Second)}
			},
			api.Healthy,
			[]string{},
		},
		"held down, because it failed again and again": {
			func(s *api.Status) {
				s.Nodes[1].Conditions = []api.Condition{{Code: "flapping", Severity: events.Warning, Text: "the node fails again and again"}}
				s.Nodes[1].Flapping = &api.Flapping{Failures: 4, HoldDown: api.Duration(10 * time.Second), Held: true}
			},
			api.Degraded,
			[]string{"n2: the node fails again and again (flapping)"},
		},
		"a comparison that is held up for a moment": {
			func(s *api.Status) {
				s.Verification = &api.Verification{Node: "n1", Until: s.At.Add(-20 * time.Second), Obstacle: "a lock"}
			},
			api.Healthy,
			[]string{},
		},
		"a comparison that is behind": {
			func(s *api.Status) { s.Verification = &api.Verification{Node: "n1", Until: s.At, Behind: "a limit"} },
			api.Degraded,
			[]string{"the comparison of the writes on n1 with the other nodes is over a minute behind: a limit"},
		},
		"a comparison that cannot advance": {
			func(s *api.Status) {
				s.At = time.Unix(130, 0)
				s.Verification = &api.Verification{Node: "n1", Until: time.Unix(60, 0), Obstacle: "a lock", Failing: "public.t: permission denied"}
			},
			api.Degraded,
			[]string{
				"the comparison of a whole table keeps failing: public.t: permission denied",
				"the writes on n1 since 1970-01-01T00:01:00Z have not been compared with the other nodes: a lock",
			},
		},
		"back, and not compared yet": {
			func(s *api.Status) { s.Nodes[1].Uncompared = []string{"n1"} },
			api.Degraded,
			[]string{"n2: was away while transactions of n1 were recovered; its rows have yet to be compared with the other nodes"},
		},
		"taken back with its gap open, comparison pending": {
			func(s *api.Status) { s.Nodes[1].Uncompared = []string{"n1", "n2"} },
			api.Degraded,
			[]string{"n2: was away while transactions of n1 were recovered, and may have rows that other nodes have since changed or deleted; its rows have yet to be compared with the other nodes"},
		},
		"no subscription": {
			func(s *api.Status) {
				s.Nodes[2].Subscriptions = s.Nodes[2].Subscriptions[:1]
				s.Nodes[2].Findings = []topology.Finding{{Code: topology.FindingLinkMissing, Detail: "n3 does not subscribe to n2"}}
			},
			api.Degraded,
			[]string{"n3: n3 does not subscribe to n2 (link_missing)"},
		},
		"a recovery that has left out a node": {
			func(s *api.Status) {
				s.Nodes[2] = api.Node{Name: "n3", Life: api.LifeFailed}
				s.Last = &api.Recovery{ID: "r1", Kind: "recovery", Node: "n3", State: api.RecoveryIncomplete, Error: "n2 was left out"}
			},
			api.Degraded,
			[]string{"n3: recovery r1 is incomplete: n2 was left out", "n3: failed"},
		},
		"node failed and healed": {
			func(s *api.Status) {
				s.Nodes[2] = api.Node{Name: "n3", Life: api.LifeFailed, Reason: "connection refused"}
			},
			api.Degraded,
			[]string{"n3: failed: connection refused"},
		},
		"gap of a failed node": {
			func(s *api.Status) {
				s.Nodes[2] = api.Node{Name: "n3", Life: api.LifeFailed}
				s.Progress = []api.Progress{{Origin: "n3", Node: "n2", LSN: 0x10, Missing: 99}}
			},
			api.Degraded,
			[]string{"n3: failed", "n2: lacks 99 bytes of n3"},
		},
		"lag of a live node is replication at work": {
			func(s *api.Status) { s.Progress[0].Missing = 99 },
			api.Healthy,
			[]string{},
		},
		"all nodes away": {
			func(s *api.Status) {
				for i := range s.Nodes {
					s.Nodes[i] = api.Node{Name: s.Nodes[i].Name, Life: api.LifeUp, Problem: "timeout"}
				}
			},
			api.Critical,
			[]string{
				"no node is alive and reachable",
				"n1: cannot be read: timeout", "n2: cannot be read: timeout", "n3: cannot be read: timeout",
			},
		},
		"agent away": {
			func(s *api.Status) { s.Nodes[1].AgentAlive = false },
			api.Degraded,
			[]string{"n2: its agent is down or unreachable"},
		},
		"an agent that hears nobody": {
			func(s *api.Status) {
				s.Nodes[1].AgentAlive, s.Nodes[2].AgentAlive = false, false
				s.Gossip.Missing = []api.MissingAgent{{Name: "n2", Addr: "db2:7941", Problem: "connection refused"}, {Name: "n3", Addr: "db3:7941"}}
			},
			api.Critical,
			[]string{
				"there is no majority (no_majority): the agents of n2, n3 are down or out of reach, which leaves 1 of 3 members; start them",
				"n2: its agent is down or unreachable", "n3: its agent is down or unreachable",
				"n1: its agent has no contact with any other agent, although the servers of n2 and n3 answer, so no node failure can be detected. Start the agents, and allow TCP and UDP to their gossip addresses " +
					"(n2 at db2:7941: connection refused; n3 at db3:7941: it is reachable, but does not receive this agent's gossip)",
			},
		},
		"an agent that hears one other": {
			func(s *api.Status) {
				s.Nodes[1].AgentAlive = false
				s.Gossip.Missing = []api.MissingAgent{{Name: "n2", Addr: "db2:7941", Problem: "connection refused"}}
			},
			api.Degraded,
			[]string{"n2: its agent is down or unreachable"},
		},
		"not ready, fenced, disabled": {
			func(s *api.Status) {
				s.Nodes[0].Ready = false
				s.Nodes[0].Findings = []topology.Finding{
					{Code: "wal_level", Detail: "is replica", Blocking: true},
					{Code: "minor", Detail: "not shown"},
				}
				s.Nodes[0].Subscriptions[0].Enabled, s.Nodes[0].Subscriptions[0].Fenced = false, true
				s.Nodes[0].Subscriptions[1].Enabled = false
			},
			api.Degraded,
			[]string{
				"n1: not ready (wal_level): is replica",
				"n1: fenced off from n2",
				"n1: subscription n1_from_n3 is disabled, and not by healer",
			},
		},
		"refusal that waits": {
			func(s *api.Status) {
				s.Refusals = []api.Refusal{{Subject: "n3", Reason: "no_quorum", Why: "one of three sees it", Wait: true}}
			},
			api.Degraded,
			[]string{"n3: refused (no_quorum): one of three sees it"},
		},
		"a question and an approval are not called refused": {
			func(s *api.Status) {
				s.Refusals = []api.Refusal{
					{Subject: "n2", Reason: "duplicate_undecided", Why: "two rows"}, {Subject: "n3", Reason: "mode_advise", Why: "a plan", Wait: true},
				}
			},
			api.Critical,
			[]string{"n2: needs your decision (duplicate_undecided): two rows", "n3: needs your approval (mode_advise): a plan"},
		},
		"refusal for an operator comes first": {
			func(s *api.Status) {
				s.Paused = true
				s.Refusals = []api.Refusal{{Subject: "n3", Reason: "identity_changed", Why: "another server"}}
			},
			api.Critical,
			[]string{"n3: refused (identity_changed): another server", "healing is paused by an operator"},
		},
		"failed recovery": {
			func(s *api.Status) {
				s.Nodes[2] = api.Node{Name: "n3", Life: api.LifeFailed}
				s.Last = &api.Recovery{ID: "r1", Kind: "recovery", Node: "n3", State: api.RecoveryFailed, Error: "rows differ"}
			},
			api.Critical,
			[]string{"n3: recovery r1 failed: rows differ", "n3: failed"},
		},
		"failed recovery of a node that is back behind a fence": {
			func(s *api.Status) {
				s.Nodes[0].Subscriptions[1].Fenced = true
				s.Last = &api.Recovery{ID: "r1", Kind: "recovery", Node: "n3", State: api.RecoveryFailed, Error: "rows differ"}
			},
			api.Critical,
			[]string{"n3: recovery r1 failed: rows differ", "n1: fenced off from n3"},
		},
		"failed recovery of a node that is part of the mesh again": {
			func(s *api.Status) {
				s.Last = &api.Recovery{ID: "r1", Kind: "recovery", Node: "n3", State: api.RecoveryFailed, Error: "n2 was lost"}
			},
			api.Healthy,
			[]string{},
		},
		"a failed recovery that is tried again": {
			func(s *api.Status) {
				s.Last = &api.Recovery{ID: "r1", Kind: "recovery", Node: "n3", State: api.RecoveryFailed, Error: "rows differ"}
				s.Current = &api.Recovery{ID: "r1", Kind: "recovery", Node: "n3", State: api.RecoveryRunning}
			},
			api.Degraded,
			[]string{"n3: recovery r1 is running"},
		},
		"the comparison of a backlog": {
			func(s *api.Status) {
				s.Current = &api.Recovery{ID: "r1", Kind: "rejoin", Node: "n3", State: api.RecoveryRunning}
			},
			api.Degraded,
			[]string{"n3: its rows are being compared with those of the other nodes (r1)"},
		},
		"verified recovery": {
			func(s *api.Status) { s.Last = &api.Recovery{ID: "r1", State: api.RecoveryVerified} },
			api.Healthy,
			[]string{},
		},
		"slots": {
			func(s *api.Status) {
				s.Slots = append(s.Slots,
					api.Slot{Node: "n1", For: "n2", Name: "a", WALStatus: "extended", AtRisk: true, RetainedBytes: 7},
					api.Slot{Node: "n1", For: "n3", Name: "b", WALStatus: "unreserved"},
					api.Slot{Node: "n2", For: "n3", Name: "c", WALStatus: "lost"},
					api.Slot{Node: "n2", For: "n3", Name: "d", Kind: topology.SlotMesh, WALStatus: "lost"},
				)
			},
			api.Critical,
			[]string{
				"n1: slot b is about to lose its WAL",
				"n2: slot c has lost its WAL: if a node is lost, the transactions that n3 is missing cannot be replayed from this node",
				"n2: slot d has lost its WAL: n3 receives no changes from n2 until the slot is replaced: healer link heal --dry-run",
				"n1: slot a retains 7 bytes of WAL",
			},
		},
		"recovery slots in the making": {
			func(s *api.Status) { s.Slots[0].Kind, s.Slots[5].Kind = topology.SlotSeed, topology.SlotSeed },
			api.Degraded,
			[]string{
				"n1: has no recovery slot for n2 yet: if a node is lost now, this node may lack the WAL to replay missing transactions there",
				"n3: has no recovery slot for n2 yet: if a node is lost now, this node may lack the WAL to replay missing transactions there",
			},
		},
		"no recovery slots, because nothing is to be made": {
			func(s *api.Status) { s.Slots, s.Mode = nil, "observe" }, api.Healthy, []string{},
		},
		"no recovery slots, and no third node whose transactions they would hold": {
			func(s *api.Status) { s.Slots, s.Nodes = nil, s.Nodes[:2] }, api.Healthy, []string{},
		},
		"NATS away": {func(s *api.Status) { s.NATS = api.NATS{} }, api.Degraded, []string{"events: NATS is not connected"}},
		"stream away": {func(s *api.Status) { s.NATS.StreamReady = false }, api.Degraded, []string{"events: the NATS stream has no leader; " +
			"if that lasts, check that most NATS servers run, and reach each other at their cluster addresses"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := healthy()
			tc.spoil(&s)
			state, reasons := api.Assess(s)
			if state != tc.state {
				t.Errorf("state %s: want %s", state, tc.state)
			}
			if d := cmp.Diff(tc.reasons, reasons); d != "" {
				t.Errorf("reasons (-want +got):\n%s", d)
			}
		})
	}
}

// Conditions that the detector found, and operators' orders.
func TestAssessDetection(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	s := api.Status{
		At: at, NATS: api.NATS{Connected: true, StreamReady: true},
		Control: []control.Entry{{Kind: control.Maintenance, Subject: "n1", Until: at, By: "ops", Reason: "disk"}},
		Nodes: []api.Node{
			{Name: "n1", Life: api.LifeUp, Reachable: true, Unwatched: true, Conditions: []api.Condition{{Code: "agent_gone", Severity: events.Warning, Text: "a"}}},
			{Name: "n2", Life: api.LifeUp, Reachable: true, AgentAlive: true, Conditions: []api.Condition{
				{Code: "partitioned", Severity: events.Warning, Text: "some do not reach it"}, {Code: "maintenance", Severity: events.Info},
			}},
		},
		Witnesses: []api.Witness{{Name: "w1"}, {Name: "w2", AgentAlive: true}, {Name: "w3", AgentAlive: true}},
	}
	state, reasons := api.Assess(s)
	want := []string{
		"n1: under maintenance until 2026-01-02T03:04:05Z by ops: disk",
		"n1: unwatched: its agent is down, so its recovery slots are not being advanced",
		"n2: some do not reach it (partitioned)",
		"w1: the witness is down or unreachable",
	}
	if d := cmp.Diff(want, reasons); state != api.Degraded || d != "" {
		t.Errorf("%s (-want +got):\n%s", state, d)
	}
}
