package console_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"healer/api"
	"healer/control"
	"healer/events"
	"healer/planner"
	"healer/topology"
)

// scene is an agent whose cluster is in a certain state.
type scene struct {
	status api.Status
	runs   []api.Run
	plans  []api.Plan
	past   []event
	// want has the texts that the page must show, by CSS selector.
	want map[string][]string

	mu      sync.Mutex
	readers []chan events.Event
	orders  []string
}

// event is an event that happened the time ago before now.
type event struct {
	ago        time.Duration
	kind       events.Kind
	node, plan string
	data       any
}

func (e event) made(t interface{ Fatal(...any) }) events.Event {
	out, err := events.New(events.Fact{Cluster: "app", Kind: e.kind, Node: e.node, Recovery: e.plan, Detail: []string{fmt.Sprint(e.ago, e.data)}}, "n1", time.Now().Add(-e.ago), e.data)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// Status implements api.Source.
func (s *scene) Status(context.Context) api.Status { return s.status }

// Recoveries implements api.RecoverySource.
func (s *scene) Recoveries(context.Context) ([]api.Run, error) { return s.runs, nil }

// Plans implements api.PlanSource.
func (s *scene) Plans(context.Context, string) ([]api.Plan, error) { return s.plans, nil }

// Events implements api.EventSource.
func (s *scene) Events(context.Context, events.Filter) (<-chan events.Event, error) {
	ch := make(chan events.Event, 100)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.past {
		ch <- e.made(broken{})
	}
	s.readers = append(s.readers, ch)
	return ch, nil
}

type broken struct{}

func (broken) Fatal(v ...any) { panic(fmt.Sprint(v...)) }

// send sends an event to all open streams, and to those that are opened later.
func (s *scene) send(t *testing.T, e event) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.past = append(s.past, e)
	for _, ch := range s.readers {
		ch <- e.made(t)
	}
}

// Maintenance implements api.Steering.
func (s *scene) Maintenance(context.Context, api.MaintenanceRequest) (control.Entry, error) {
	return control.Entry{Kind: control.Maintenance}, nil
}

// Steer implements api.Steering.
func (s *scene) Steer(_ context.Context, verb api.Verb, r api.SteerRequest) (control.Entry, string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	words := []string{string(verb), r.Node, r.Recovery, r.Repair, r.Choice, r.Plan, r.Reason}
	if r.For > 0 {
		words = append(words, time.Duration(r.For).String())
	}
	s.orders = append(s.orders, strings.Join(slices.DeleteFunc(words, func(w string) bool { return w == "" }), " "))
	return control.Entry{Kind: control.Pause}, map[api.Verb]string{api.Approve: "approved", api.Pause: "paused", api.Keep: "chosen"}[verb], nil
}

func (s *scene) orderList() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Join(s.orders, ", ")
}

// mesh is the status of a healthy mesh of three nodes.
func mesh() api.Status {
	now := time.Now().UTC()
	names := []string{"n1", "n2", "n3"}
	s := api.Status{
		Cluster: "app", Agent: "n1", Mode: "auto", Version: "v1.4.0", At: now,
		NATS: api.NATS{Connected: true, StreamReady: true}, Gossip: api.Gossip{Encrypted: true, Keys: 1},
	}
	for i, name := range names {
		n := api.Node{Name: name, Life: api.LifeUp, Since: now.Add(-50 * time.Hour), AgentAlive: true, Reachable: true, Ready: true, Version: 180004}
		for j, peer := range names {
			if i == j {
				continue
			}
			n.Subscriptions = append(n.Subscriptions, api.Subscription{Name: name + "_from_" + peer, Provider: peer, Enabled: true, Worker: topology.WorkerIdle})
			s.Progress = append(s.Progress, api.Progress{Origin: peer, Node: name, LSN: topology.LSN(0x1A2000000*(j+1) + 0x3F8)})
			s.Slots = append(s.Slots,
				api.Slot{Node: name, For: peer, Name: peer + "_from_" + name, Kind: topology.SlotMesh, RetainedBytes: 56 * int64(i+1) * 1024, Lag: uint64(j) * 184, WALStatus: "reserved"},
				api.Slot{Node: name, For: peer, Name: "healer_" + name + "_" + peer, Kind: topology.SlotRecovery, RetainedBytes: 3 << 20 * int64(i+j+1), Lag: 2 << 20, WALStatus: "reserved"})
		}
		s.Nodes = append(s.Nodes, n)
	}
	return s
}

// lost makes n3 a failed node whose last transactions n2 lacks; with fenced the others are
// fenced off from it.
func lost(s api.Status, fenced bool) api.Status {
	n := &s.Nodes[2]
	n.Life, n.Reason, n.Since = api.LifeFailed, "refused connections, say n1 and n2", s.At.Add(-9*time.Second)
	n.Reachable, n.Ready, n.AgentAlive, n.Problem = false, false, false, "connection refused"
	alone := int64(48 << 10)
	n.UnsentBytes = &alone
	for i := range s.Nodes[:2] {
		for j, sub := range s.Nodes[i].Subscriptions {
			if sub.Provider == "n3" && fenced {
				s.Nodes[i].Subscriptions[j].Enabled, s.Nodes[i].Subscriptions[j].Fenced = false, true
			}
		}
	}
	s.Slots = slices.DeleteFunc(s.Slots, func(x api.Slot) bool { return x.Node == "n3" })
	for i, p := range s.Progress {
		if p.Origin == "n3" && p.Node == "n2" {
			s.Progress[i].LSN -= 0x150300
			s.Progress[i].Missing = 0x150300
		}
	}
	return s
}

// scenes has the states to test by name.
func scenes() map[string]*scene {
	return map[string]*scene{
		"healthy": healthyScene(), "healing": healingScene(), "refused": refusedScene(), "paused": pausedScene(), "unreachable": unreachableScene(),
		"begun": begunScene(), "drifted": driftedScene(), "compared": comparedScene(), "healed": healedScene(), "choices": choicesScene(),
		"incidents": incidentsScene(), "deploying": deployingScene(), "moved": movedScene(),
	}
}

// begunScene is a mesh in which only n3 has written. How far n1 is with that is not known.
func begunScene() *scene {
	s := healthyScene()
	for i, p := range s.status.Progress {
		switch {
		case p.Origin != "n3":
			s.status.Progress[i].LSN, s.status.Progress[i].Lag = 0, new(api.Duration)
		case p.Node == "n1":
			s.status.Progress[i].LSN, s.status.Progress[i].Lag = 0, nil
		}
	}
	s.want = map[string][]string{"#mesh": {"From n3 to n1: unknown", "n1 to n2: replicates"}, "#matrix": {"none yet", "unknown"}}
	return s
}

// comparedScene is a healthy mesh whose rows are compared.
func comparedScene() *scene {
	s := healthyScene()
	s.status.Verification = &api.Verification{
		Node: "n1", Until: s.status.At.Add(-8 * time.Second).Truncate(time.Second), Rows: []api.DifferingRow{}, Owed: []api.LeftTable{},
		Left: []api.LeftTable{{Table: "public.log", Why: "it has no key"}},
	}
	s.want = map[string][]string{"#verdict-body": {"What n1 wrote up to " + s.status.Verification.Until.Format(time.DateTime), "1 table that was not compared"}}
	return s
}

// healedScene is a mesh that has lost a node, and whose survivors lack nothing.
func healedScene() *scene {
	s := lost(mesh(), true)
	for i := range s.Progress {
		s.Progress[i].Missing = 0
	}
	began := s.At.Add(-8 * time.Second).Truncate(time.Second)
	s.Last = &api.Recovery{ID: "h7zq", Kind: "recovery", Node: "n3", State: api.RecoveryVerified, Started: began, Duration: api.Duration(2 * time.Second)}
	return &scene{status: s, want: map[string][]string{
		"#verdict-title": {"Healed without n3"}, "#verdict-body": {"were equal at " + began.Add(2*time.Second).Format(time.DateTime)},
	}}
}

// driftedScene is a mesh in which the comparison has found rows that differ.
func driftedScene() *scene {
	s := healthyScene()
	s.status.Verification = &api.Verification{
		Node: "n1", Until: s.status.At.Add(-12 * time.Second), Compared: 51200, Differing: 2, Tables: map[string]int{"public.account": 2},
		Rows: []api.DifferingRow{
			{Table: "public.account", Key: "id=17", Since: s.status.At.Add(-5 * time.Minute), MissingOn: []string{"n3"}},
			{Table: "public.account", Key: "id=18", Since: s.status.At.Add(-5 * time.Minute)},
		},
	}
	s.want = map[string][]string{
		"#verdict-title": {"Action needed"}, "#verdict-body": {"healer verify --repair"},
		"#findings": {"What n1 writes was compared with the other nodes", "id=17", "n3", "id=18"},
	}
	return s
}

func verified(at time.Time) api.Run {
	step := func(kind, node, target string, after, took time.Duration, said string) api.RunStep {
		return api.RunStep{Kind: kind, Node: node, Target: target, State: "done", Attempts: 1, Started: at.Add(after), Duration: api.Duration(took), Evidence: said}
	}
	ms := time.Millisecond
	return api.Run{
		Recovery: api.Recovery{
			ID: "qk3vmc2w7x5a", Kind: "recovery", Node: "n2", State: api.RecoveryVerified, Source: "n1", Started: at, Duration: api.Duration(812 * ms),
			Transactions: 600, Applied: 600, Repaired: 2, Conflicts: 3,
			ConflictCounts: []topology.ConflictCount{{Table: "public.account", Kind: "update_newer", Action: "kept", Count: 2}, {Table: "public.entry", Kind: "row_missing", Action: "added", Count: 1}},
		},
		Run: "qk3vmc2w7x5a.1", Agent: "n1", Incarnation: "4", Survivors: []string{"n1", "n3"}, Watermark: 0x1A2000500,
		Steps: []api.RunStep{
			step("fence", "n1", "", 0, 30*ms, "drained and disabled"), step("fence", "n3", "", 0, 45*ms, "drained and disabled"),
			step("observe", "", "", 46*ms, 20*ms, "n3 lacks (0/1A2000100, 0/1A2000500]"), step("clone", "n1", "n3", 70*ms, 18*ms, "healer_app_clone_n2_n3"),
			step("subscribe", "n1", "n3", 90*ms, 520*ms, "600 transactions applied"), step("verify", "", "", 612*ms, 180*ms, "1204 rows compared, 2 repaired, equal"),
			step("release", "n3", "", 793*ms, 18*ms, "clone and mark dropped"),
		},
	}
}

func healthyScene() *scene {
	s := mesh()
	run := verified(s.At.Add(-26 * time.Hour))
	s.Last = &run.Recovery
	out := &scene{
		status: s, runs: []api.Run{run},
		past: []event{
			{ago: 5 * time.Hour, kind: events.NodeSuspected, node: "n2", data: map[string]any{"reason": "n1 and n3 wait for an answer"}},
			{ago: 5*time.Hour - time.Second, kind: events.NodeRefuted, node: "n2", data: map[string]any{"reason": "it answers n3"}},
			{ago: 40 * time.Minute, kind: events.ControlPaused, data: map[string]any{"by": "anna", "reason": "network work"}},
			{ago: 20 * time.Minute, kind: events.ControlResumed, data: map[string]any{"by": "anna"}},
		},
		want: map[string][]string{
			"#verdict-title": {"healthy", "Healthy"}, "#verdict-body": {"Nothing to do", "Whether their rows are equal is not known"}, "#mesh": {"n1 is up", "All links replicate", "no lag"},
			"#matrix": {"on n2", "1/A20003F8"}, "#nodes": {"18.4"}, "#slots": {"n1 for n2", "recovery"}, "#events": {"node.refuted", "it answers n3"},
			"#past": {"Lost node n2", "replay n1 → n3", "600 transactions applied", "public.account"}, "#foot": {"NATS: connected"},
		},
	}
	for i := range 40 { // more than the panel has room for
		out.past = append(out.past, event{ago: 3*time.Hour + time.Duration(i)*time.Minute, kind: events.SlotCreated, node: "n2", data: map[string]any{"reason": "made anew"}})
	}
	return out
}

func healingScene() *scene {
	s := lost(mesh(), true)
	began := s.At.Add(-6 * time.Second)
	run := verified(began)
	run.Recovery = api.Recovery{ID: "h7zq", Kind: "recovery", Node: "n3", State: api.RecoveryRunning, Step: "subscribe n1->n2", Source: "n1", Started: began, Duration: api.Duration(6 * time.Second), Transactions: 4100, Applied: 4100}
	run.Run, run.Survivors = "h7zq.1", []string{"n1", "n2"}
	for i, st := range run.Steps {
		run.Steps[i].Node = strings.ReplaceAll(st.Node, "n3", "n2")
		run.Steps[i].Target = strings.ReplaceAll(st.Target, "n3", "n2")
	}
	run.Steps = run.Steps[:5]
	run.Steps[2].Evidence = "n2 lacks (1/4E5EB0F8, 1/4E6003F8]"
	run.Steps[4].State, run.Steps[4].Duration, run.Steps[4].Evidence = "running", 0, ""
	s.Current = &run.Recovery
	old := verified(s.At.Add(-26 * time.Hour))
	return &scene{
		status: s, runs: []api.Run{old, run},
		past: []event{
			{ago: 10 * time.Second, kind: events.NodeSuspected, node: "n3", data: map[string]any{"reason": "refused connections, says n1"}},
			{ago: 9 * time.Second, kind: events.NodeFailed, node: "n3", data: map[string]any{"reason": "refused connections, say n1 and n2"}},
			{ago: 8 * time.Second, kind: events.RecoveryPlanned, node: "n3", plan: "h7zq", data: map[string]any{
				"lanes": []any{map[string]any{"target": "n2", "source": "n1"}},
				"steps": []any{map[string]any{"id": "v", "kind": "verify"}, map[string]any{"id": "r", "kind": "release", "node": "n2"}},
			}},
			{ago: 6 * time.Second, kind: events.RecoveryStarted, node: "n3", plan: "h7zq", data: map[string]any{}},
			{ago: 5 * time.Second, kind: events.RecoveryStep, node: "n3", plan: "h7zq", data: map[string]any{"kind": "fence", "node": "n2", "state": "done", "evidence": "drained and disabled"}},
		},
		want: map[string][]string{
			"#verdict-title": {"degraded", "Healing the loss of n3"}, "#running": {"n3", "replay n1 → n2", "4100 transactions", "compare rows", "to do"},
			"#mesh": {"n3 is failed", "lacks 1.3 MiB", "n1 gives n2 what it lacks of n3"}, "#matrix .gap": {"lacks 1.3 MiB"}, "#nodes": {"n3: fenced off"}, "#findings": {"only here", "48.0 KiB of its WAL"},
			"#events": {"node.failed", "n2 gets what it lacks from n1"},
		},
	}
}

func refusedScene() *scene {
	s := lost(mesh(), false)
	s.Mode = "advise"
	s.Refusals = []api.Refusal{
		{Subject: "n3", Reason: string(planner.ModeAdvises), Why: "the recovery of n3 is planned, and waits for an operator", Remedy: "healer recovery approve r3 --plan s1", Wait: true, Recovery: "r3", Plan: "s1"},
	}
	return &scene{
		status: s,
		plans: []api.Plan{{ // it has changed since the status was read
			ID: "r3", Kind: "recovery", Node: "n3", Shape: "s2", Survivors: []string{"n1", "n2"}, Lanes: []api.PlanLane{{Target: "n2", Source: "n1"}},
			Steps: []api.PlanStep{{Kind: "subscribe", Node: "n1", Target: "n2", Then: "n2 has all that n1 has of n3"}},
		}},
		past: []event{{ago: 9 * time.Second, kind: events.RecoveryRefused, node: "n3", plan: "r3", data: map[string]any{"reason": "mode_advise", "why": "it waits for an operator"}}},
		want: map[string][]string{
			"#verdict-title": {"A plan waits for you"}, "#verdict-body": {"mode_advise", "healer recovery approve r3"}, "#events": {"recovery.refused"},
		},
	}
}

// choicesScene has one of everything that waits for a choice.
func choicesScene() *scene {
	s := mesh()
	s.Mode, s.Primary = "advise", &api.Primary{Node: "n1"}
	s.Nodes[1].Findings = []topology.Finding{{Code: "table_unpublished", Detail: "table public.coupons is in no publication", Remedy: "ALTER PUBLICATION mesh ADD TABLE public.coupons"}}
	s.HeldRepairs = []topology.HeldRepair{{
		ID: "h1", Since: s.At.Add(-4 * time.Minute), Why: "the repair of public.orders would change 4100 of its 9000 rows",
		Remedy: "healer verify --tables public.orders --repair --dry-run; then healer repairs approve h1",
	}}
	s.Refusals = []api.Refusal{{
		Subject: "n1", Reason: string(planner.ModeAdvises), Why: "the schema change of n1 is planned and waits for an operator's approval",
		Remedy: "healer recovery approve d1", Wait: true, Recovery: "d1", Plan: "s7",
	}}
	users := &api.Choice{ID: "c1", Table: "public.users", Questions: 2, Nodes: []string{"n1", "n2"}}
	for id := 1; id < 4; id += 2 {
		s.Refusals = append(s.Refusals, api.Refusal{
			Subject: "n2", Reason: "duplicate_undecided", Choice: users,
			Why:    fmt.Sprintf("rows (id)=(%d) of n1 and (id)=(%d) of n2 in public.users have the same (mail); all other rows are replicated", id, id+1),
			Remedy: "to keep both, give one of the rows another value on the node that wrote it; or choose whose rows stay: healer link heal --keep n1 --dry-run",
		})
	}
	const sql = "ALTER TABLE public.users ADD COLUMN phone text;\n       CREATE TABLE public.phones (id bigint NOT NULL, number text);"
	return &scene{
		status: s,
		plans: []api.Plan{{ID: "d1", Kind: "schema", Node: "n1", Shape: "s7", Survivors: []string{"n2", "n3"}, Lanes: []api.PlanLane{}, Steps: []api.PlanStep{
			{Kind: "schema", Node: "n2", Then: sql},
			{Kind: "schema", Node: "n3", Then: sql},
			{Kind: "copy", Node: "n1", Then: "new tables are published and subscribed, and have their rows"},
		}}},
		want: map[string][]string{
			"#verdict-title": {"Action needed"}, "#nodes": {"primary"},
			"#verdict-body": {"2 duplicates in public.users", "healer repairs approve h1", "healer recovery approve d1", "ALTER PUBLICATION mesh"},
		},
	}
}

// movedScene is a mesh whose primary has moved twice. The events arrive out of order.
func movedScene() *scene {
	s := mesh()
	s.Primary = &api.Primary{Node: "n2", Term: 3}
	return &scene{
		status: s,
		past: []event{
			{ago: 5 * time.Minute, kind: events.PrimaryChanged, node: "n2", data: events.NewPrimary{Node: "n2", Previous: "n3", Term: 3, Forced: true}},
			{ago: time.Hour, kind: events.PrimaryChanged, node: "n3", data: events.NewPrimary{Node: "n3", Previous: "n1", Term: 2}},
		},
		want: map[string][]string{
			"#verdict-body": {"The primary moved from n3 to n2 at 20", " min ago).", "An operator forced the move", "Nothing to do"},
			"#events":       {"n3 is the primary in place of n1"},
		},
	}
}

func pausedScene() *scene {
	s := lost(mesh(), false)
	s.Paused = true
	s.Control = []control.Entry{{Kind: control.Pause, At: s.At.Add(-10 * time.Minute), Until: s.At.Add(20 * time.Minute), By: "anna", Reason: "moving racks"}}
	s.Refusals = []api.Refusal{{Subject: "n3", Reason: "paused", Why: "the recovery of n3 is planned, but Healer is paused", Remedy: "healer resume", Wait: true, Recovery: "r3"}}
	return &scene{
		status: s,
		past:   []event{{ago: 10 * time.Minute, kind: events.ControlPaused, data: map[string]any{"by": "anna", "reason": "moving racks"}}},
		want: map[string][]string{
			"#verdict-title": {"Paused"}, "#verdict-body": {"n3 is lost and not healed", "by anna: moving racks", "healer resume"},
		},
	}
}

func unreachableScene() *scene {
	s := mesh()
	n := &s.Nodes[1]
	n.AgentAlive, n.Unwatched = false, true
	n.Conditions = []api.Condition{{Code: "agent_gone", Severity: "warning", Text: "the agent is gone beside a server that lives", Leads: "its recovery slots are not moved on"}}
	for i, sl := range s.Slots {
		if sl.Node == "n2" && sl.Kind == topology.SlotRecovery {
			s.Slots[i].RetainedBytes, s.Slots[i].AtRisk, s.Slots[i].WALStatus = 1300<<20, true, "extended"
		}
	}
	return &scene{
		status: s,
		past:   []event{{ago: time.Minute, kind: events.NodeUnwatched, node: "n2", data: map[string]any{"reason": "its agent is gone, its server answers"}}},
		want: map[string][]string{
			"#verdict-title": {"No agent on n2"}, "#verdict-body": {"unwatched", "retains"}, "#findings": {"agent_gone"}, "#mesh": {"its agent is gone", "no agent"},
			"#events": {"node.unwatched"}, "#slots": {"1.3 GiB"}, "#slots-summary": {"2 at risk"},
		},
	}
}
