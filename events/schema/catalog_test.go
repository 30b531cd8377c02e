package schema_test

import (
	"testing"
	"time"

	"healer/events"
	"healer/executor"
	"healer/internal/rules/runend"
	"healer/planner"
	"healer/topology"
)

// entry documents a kind of event.
type entry struct {
	kind events.Kind
	// when says when it is published. Two events are the same when they agree in
	// what same lists, besides the cluster and the kind.
	when, same string
	// data is an example; its type is that of the data of the kind.
	data any
}

// perLife is what makes two verdicts one event.
const perLife = "incarnation"

// catalog has every kind, in the order of the documentation.
func catalog() []entry {
	at := time.Date(2026, 1, 2, 3, 4, 5, 678_000_000, time.UTC)
	slot := topology.Slot{
		Name: "spock_app_recovery_n1_n2", Kind: topology.SlotRecovery, Plugin: "pgoutput", To: "n2",
		Confirmed: 0x1500028, Restart: 0x14ffff0, WALStatus: "reserved", RetainedBytes: 4096,
	}
	judged := func(life, condition, reason string) events.Judged {
		evidence := map[string]events.Witnessed{
			"refused":  {Observer: "n1", Kind: "positive", Condition: condition, Detail: "connection refused", LastedMS: 210, AgeMS: 4},
			"answered": {Observer: "n1", Kind: "refuting", Condition: condition, AgeMS: 4},
			"leaving":  {Observer: "n3", Kind: "neutral", Condition: condition, AgeMS: 4},
		}
		return events.Judged{
			Node: "n3", Life: life, Reason: reason, Condition: condition, Incarnation: "kf12oi.1", Episode: 1,
			Identity: topology.Identity{SystemID: 7412345678901234567, Timeline: 1, StartedAt: 1767322800123456}, At: at,
			Evidence: []events.Witnessed{evidence[condition]},
		}
	}
	flapping := judged("returning", "answered", "PostgreSQL answers the probes of n1, n2; it is held down")
	flapping.Failures, flapping.HoldDownMS, flapping.Held = []time.Time{at.Add(-2 * time.Minute), at.Add(-time.Minute), at}, 5000, true
	unwatched := judged("up", "answered", "the agent is down; PostgreSQL answers the probes of n1, n2")
	unwatched.Unwatched, unwatched.AgentSince, unwatched.Findings = true, 1767322801000000, []string{"agent_gone"}
	said := events.Said{Kind: "pause", Subject: "n3", At: at, Until: at.Add(30 * time.Minute), By: "ada", Reason: "new disk"}
	maintenance, resumed, ack := said, said, said
	maintenance.Kind = "maintenance"
	resumed.Ended = true
	ack.Kind, ack.Subject, ack.Until = "acknowledgement", "n3/r7k2c", time.Time{}
	differing := events.Divergence{Table: "public.account", Schema: "public", Name: "account", Key: "id=17", KeyColumns: []string{"id"}, KeyValues: []string{"17"}, Since: at, Versions: []events.RowVersion{
		{Node: "n1", Author: "n1", At: at.Add(-time.Second)}, {Node: "n2", Missing: true},
	}}
	stalled := topology.Flow{Provider: "n1", Subscriber: "n3", Subscription: "n3_from_n1", State: topology.FlowFailing, Since: at, Cause: topology.Cause{
		Kind: topology.CauseSchema, Table: "public.account", Detail: "n3 has no column note of public.account", Remedy: "on n3: ALTER TABLE public.account ADD COLUMN note text",
	}}
	return []entry{
		{events.NodeSuspected, "A member accuses the node, and it has not answered since.", perLife, judged("suspected", "refused", "n1 says: connection refused (1 of 3 members, 2 needed)")},
		{events.NodeRefuted, "The suspicion is over: the node answers.", perLife, judged("up", "answered", "PostgreSQL answers the probes of n1, n2")},
		{events.NodeFailed, "The node is judged lost.", perLife, judged("failed", "refused", "n1, n2 say: connection refused (2 of 3 members, 2 needed)")},
		{events.NodeLeft, "The node was stopped as planned.", perLife, judged("left", "leaving", "its agent has said that it leaves")},
		{events.NodeReturned, "A lost node answers again.", perLife, judged("returning", "answered", "PostgreSQL answers the probes of n1, n2; it failed before and waits to be admitted")},
		{
			events.NodeRejoined, "A returned node has rejoined, also by a readmission or a rebuild.", "recovery, survivors or run",
			events.Rejoined{Node: "n3", Survivors: []string{"n1", "n2"}, DurationMS: 412, PhasesMS: map[string]int64{"check": 9, "drain": 350, "unfence": 31}, Run: "01kc"},
		},
		{events.NodeFlapping, "The node fails again and again: its hold-down grows.", perLife + ", hold-down", flapping},
		{events.NodeUnwatched, "The node's agent is gone, but its server answers.", perLife + ", start of its agent", unwatched},
		{events.NodeWatched, "A node that was unwatched, or has left, has an agent again.", perLife + ", start of the missing agent", judged("up", "answered", "PostgreSQL answers the probes of n1, n2")},
		{events.DivergenceFound, "With `verification.mode: continuous`: a row is not the same on all nodes.", "node, table, key, since", differing},
		{events.DivergenceRepaired, "The row is equal again.", "node, table, key, since", differing},
		{events.FindingRaised, "A constraint is broken on the node, or some of its changes do not arrive although its links move. Repeated once a day.", "node, time", events.Findings{
			At: at, Open: []topology.Finding{{Code: "table_withheld", Detail: "n3 no longer publishes public.account to n1", Remedy: "on n3: ALTER PUBLICATION mesh ADD TABLE public.account"}},
		}},
		{events.FindingNoted, "A failover would change roles or settings, or lose what is not replicated.", "node, time", events.Findings{At: at, Open: []topology.Finding{{
			Code: "not_replicated", Detail: "a failover would lose the databases reports", Remedy: "docs/start/roles.md#what-a-failover-loses",
		}}}},
		{events.FindingCleared, "Such a finding is gone, and none is new.", "node, time", events.Findings{At: at, Open: []topology.Finding{}}},
		{events.RepairSuperseded, "A readmission has kept only one version of rows that both sides had written.", "recovery, run, step", events.Superseded{
			Node: "n3", Rows: 1, Report: "written on both sides: public.orders (4711), the version of n3 stands", Run: "01kc",
		}},
		{events.SchemaSynced, "The other nodes have got the schema changes of one.", "recovery, run", events.Synced{
			Node: "n1", Nodes: []string{"n2", "n3"}, Changes: 8, RowsRepaired: 2, DurationMS: 1900, Run: "K3T5W2ZQ7MHX4BNR6YCDPVFJLA",
		}},
		{events.LinkHealed, "A plan for stopped links is done.", "recovery, run", events.Healed{
			Links: []topology.Flow{{
				Provider: "n2", Subscriber: "n1", Subscription: "n1_from_n2", State: topology.FlowFailing,
				Cause: topology.Cause{Kind: topology.CauseDuplicateKey, Detail: "n1 already has a row of public.orders with (id)=(7)"},
			}},
			TransactionsApplied: 12, DurationMS: 840, Run: "01kc",
		}},
		{events.RepairSaved, "An agent has begun to replace rows, and saves them for an undo.", "node, repair", topology.Repair{
			ID: "20260131-120000-k3x7qa", Cluster: "app", At: at, Work: "drift", Agent: "n1", Host: "db1", Directory: "/var/lib/healer/repairs", Versions: 2,
		}},
		{events.RepairHeld, "A repair waits for approval.", "node, hold, since", topology.HeldRepair{
			ID: "hold-3fa94c01d2", Since: at, Why: "in mode advise the repair of public.account waits for approval", Remedy: "healer repairs approve hold-3fa94c01d2",
		}},
		{events.NodeMaintenance, "An operator has begun or ended a maintenance.", "node, time, operator", maintenance},
		{
			events.NodeDropped, "An operator has removed a lost node from the survivors.", "node, loss",
			events.Dropped{Node: "n3", Survivors: []string{"n1", "n2"}, Forced: true, Lost: []events.Lost{{Node: "n2", Bytes: 8192, Transactions: 12}}},
		},
		{
			events.AgentRefused, "A second agent uses the name of a running one.", "node, refused agent",
			events.SecondAgent{Node: "n2", Holder: "10.0.0.2:7941", HolderSince: at.Add(-time.Hour), Refused: "10.0.0.9:7941", RefusedSince: at},
		},
		{
			events.PrimaryChanged, "Another node is the primary, and answers `/primary` with 200.", "node, term",
			events.NewPrimary{Node: "n2", Previous: "n1", Term: 4, Forced: true},
		},
		{
			events.RecoveryPlanned, "There is a plan for a lost or returned node, or it has become final or, with `mode: advise`, has changed.",
			"recovery, plan",
			events.Planned{
				Plan: "recovery", Node: "n3", Survivors: []string{"n1", "n2"}, Shape: "q4w7", Final: true, Watermark: 0x1500600, Source: "n1",
				Lanes: []events.PlannedLane{{Target: "n2", Source: "n1", From: 0x1500100, To: 0x1500600}},
				Steps: []events.PlannedStep{{ID: "r7k2c/fence/n1", Kind: "fence", Node: "n1"}, {ID: "r7k2c/subscribe/n1/n2", Kind: "subscribe", Node: "n1", Target: "n2"}},
			},
		},
		{
			events.RecoveryRefused, "Nothing can be done about a lost or returned node at present.", "recovery, reason, blocker",
			events.Refused{Plan: "rejoin", Reason: "identity_changed", Blocker: "n3", Why: "another server answers under its address", Remedy: "healer node rebuild n3"},
		},
		{
			events.RecoveryStarted, "A run of a plan has begun. A recovery that is resumed has several runs.", "recovery, run",
			events.Started{Plan: "recovery", Node: "n3", Run: "01kc"},
		},
		{
			runend.Kind, "A run without another result has ended, such as the comparison after a rejoin.", "recovery, run",
			runend.Ended{Plan: "rejoin", Node: "n3", Run: "01kc", State: "done", DurationMS: 310},
		},
		{
			events.RecoveryStep, "A step of a plan has ended.", "recovery, step; if it is not done, also state, run",
			events.Step{
				Step: "r7k2c/subscribe/n1/n2", Kind: "subscribe", Node: "n1", Target: "n2", Run: "01kc", State: "done", Attempts: 1, DurationMS: 87,
				Evidence: "600 transactions applied", Figures: map[string]int64{"transactions": 600, "missing": 600},
			},
		},
		{
			events.RecoveryVerified, "The survivors have all that any of them has of the lost node, and every row that it touched is equal.", "recovery, watermark, laggards",
			events.Verified{
				Node: "n3", Source: "n1", Watermark: 0x1500600, Survivors: []string{"n1", "n2"}, Laggards: map[string]int64{"n2": 600},
				TransactionsRecovered: 600, TransactionsApplied: 600, Unsent: topology.Unsent{UnsentBytes: new(int64(512)), UnsentAsOf: at}, RowsCompared: 1200, RowsRepaired: 2,
				Conflicts: &events.Conflicts{
					Total:  2,
					Counts: []topology.ConflictCount{{Table: "public.account", Kind: "update_newer", Action: topology.ActionKept, Count: 2}},
					First: []topology.RowConflict{{
						Kind: "update_newer", Table: "public.account", Key: map[string]string{"id": "42"}, Node: "n2",
						Remote: topology.RowWrite{Node: "n3", At: at}, Local: &topology.RowWrite{Node: "n1", At: at.Add(time.Second)},
						LSN: 0x1500500, Action: topology.ActionKept,
					}},
				},
				DurationMS: 412, PhasesMS: map[string]int64{"fence": 40, "subscribe": 87, "verify": 190}, Run: "01kc",
			},
		},
		{
			events.RecoveryIncomplete, "The same, but a live node was left out: its rows may differ. `recovery.verified` follows when none is left out any more.", "recovery, watermark, laggards, nodes left out with reasons",
			events.Incomplete{
				Verified: events.Verified{
					Node: "n3", Source: "n1", Watermark: 0x1500600, Survivors: []string{"n1", "n2"}, Laggards: map[string]int64{"n2": 600},
					TransactionsRecovered: 600, TransactionsApplied: 600, Remaining: []string{"n4"}, Unsent: topology.Unsent{UnsentBytes: new(int64(512)), UnsentAsOf: at},
					RowsCompared: 1200, DurationMS: 412, PhasesMS: map[string]int64{"fence": 40, "subscribe": 87, "verify": 190}, Run: "01kc",
				},
				LeftOut: []events.LeftOut{{
					Node: "n4", Reason: "link_missing", Why: "n4 does not subscribe to n3: what others have of n3 it may lack",
					Remedy: "healer verify --repair --between n1,n2,n4 --source n1 gives n4 the rows that it lacks; --dry-run shows them",
				}},
			},
		},
		{
			events.RecoveryFailed, "A run has failed.", "recovery, run",
			events.Failed{
				Plan: "recovery", Node: "n3", Reason: "constraint_violated", Error: "n2: unique constraint account_owner_key: (owner)=(ada) is there already",
				Hint: "change or remove one of the two rows", Step: "r7k2c/subscribe/n1/n2", Kind: "subscribe", On: "n2",
				TransactionsRecovered: 17, Unsent: topology.Unsent{UnsentBytes: new(int64(512)), UnsentAsOf: at}, DurationMS: 95, Run: "01kc",
			},
		},
		{
			events.RecoveryCancelled, "An operator has cancelled a recovery.", "recovery, run",
			events.Failed{Plan: "recovery", Node: "n3", Reason: "cancelled", Error: "cancelled by an operator", TransactionsRecovered: 17, DurationMS: 95, Run: "01kc"},
		},
		{events.RecoveryAcknowledged, "An operator lets a failed recovery be retried.", "recovery, time, operator", ack},
		{
			events.LinkRelayed, "A link without a route or a slot is relayed through a third node from now on. The subject is the subscriber.", "node, provider, run",
			topology.Subscription{Name: "n3_from_n1", Provider: "n1", Takeover: topology.Takeover{Cause: topology.CauseNoRoute, Via: "n2"}}.RelayedFlow("n3"),
		},
		{events.LinkStalled, "A link between two live nodes is stalled or failing, or the kind of its cause has changed. The subject is the subscriber.", "node, provider, position, kind of cause", stalled},
		{events.LinkRestored, "The link delivers again. The data is that of the stop which has ended.", "node, provider, position", stalled},
		{events.SlotCreated, "A recovery slot exists and covers its peer.", "node, slot, confirmed position", events.Slot{Node: "n1", For: "n2", Slot: slot}},
		{
			events.SlotAtRisk, "A slot holds back more WAL than `slots.warn_bytes`, or loses WAL that it needs.", "node, slot, confirmed position",
			events.Slot{Node: "n1", For: "n2", Slot: slot, Why: "it holds back 1.2 GiB"},
		},
		{
			events.SlotReleased, "A slot was dropped because it held back too much WAL for a lost node.", "node, slot, confirmed position",
			events.Slot{Node: "n1", For: "n3", Slot: slot, Why: "it held back 9 GiB for n3, which has been lost for 1h", Remedy: "healer node readmit n3"},
		},
		{events.ControlPaused, "An operator has paused recoveries, of one node or of all.", "node, time, operator", said},
		{events.ControlResumed, "A pause has ended, by an operator or by itself.", "node, time, operator", resumed},
		{
			events.QuorumWaived, "An operator lets commits go on without a quorum.", "time, operator",
			events.Said{Kind: "quorum_waiver", At: at, By: "ada", Reason: "n2 and n3 are down"},
		},
		{
			events.QuorumRequired, "A waiver has ended, by an operator or by itself: commits wait for a quorum again.", "time, operator",
			events.Said{Kind: "quorum_waiver", At: at, By: "ada", Ended: true},
		},
		{
			events.JournalEntry, "A line of the journal of a run, selected only by its name or `>`. Its fields may change with any release.", "recovery, run, line",
			executor.Entry{
				Event: executor.EntryStep, Seq: 7, At: at, Run: "01kc", Recovery: "r7k2c", Agent: "n1", Node: "n3", Incarnation: "kf12oi.1",
				Step:  &planner.Step{ID: "r7k2c/fence/n1", Kind: planner.StepFence, Node: "n1", Before: "n1 reads from n3", Then: "n1 is fenced off from n3"},
				State: "done", Attempts: 1, Duration: 12 * time.Millisecond, Evidence: "disabled and marked",
			},
		},
	}
}

// example is the event of an entry.
func (c entry) example(t *testing.T) events.Event {
	t.Helper()
	f := events.Fact{Cluster: "app", Kind: c.kind, Node: "n3", Incarnation: "kf12oi.1"}
	switch d := c.data.(type) {
	case events.NewPrimary:
		f.Node, f.Incarnation = d.Node, ""
	case events.Slot:
		f.Node, f.Incarnation = d.Node, ""
	case events.Said, events.SecondAgent, topology.Flow:
		f.Incarnation = ""
	case events.Planned, events.Refused, events.Started, events.Step, events.Verified, events.Failed, events.Rejoined, executor.Entry:
		f.Recovery = "r7k2c"
	}
	e, err := events.New(f, "n1", time.Date(2026, 1, 2, 3, 4, 5, 678_000_000, time.UTC), c.data)
	if err != nil {
		t.Fatal(err)
	}
	return e
}
