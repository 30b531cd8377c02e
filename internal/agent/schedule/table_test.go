package schedule

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"healer/events"
	"healer/executor"
	"healer/planner"
	"healer/topology"
)

var (
	start    = time.Unix(1000, 0)
	loss     = planner.Trigger{Kind: planner.Recovery, Node: "n1", Incarnation: "life.2"}
	recovery = planner.Plan{ID: loss.PlanID("app"), Kind: planner.Recovery, Node: "n1", Steps: []planner.Step{{Kind: planner.StepFence}}}
	rejoin   = planner.Plan{ID: "rejoin", Kind: planner.Rejoin, Node: "n1"}
	readmit  = planner.Plan{ID: "readmit", Kind: planner.Readmit, Node: "n1"}
	link     = linkPlan("link", "n2")
)

func linkPlan(id string, providers ...string) planner.Plan {
	p := planner.Plan{ID: id, Kind: planner.Link, Node: "n1"}
	for _, from := range providers {
		p.Links = append(p.Links, topology.Flow{Provider: from, Subscriber: "n1"})
	}
	return p
}

// newTable has decided that n1 is lost, and that a link has stopped.
func newTable() *Table {
	t := New("app", func(code string) bool { return code == "choose" })
	t.DecidedNodes(planner.Decision{Cases: []planner.Case{{Trigger: loss}}})
	t.DecidedLinks(planner.World{Now: start}, planner.Decision{Links: []planner.Case{{Plan: link}}})
	return t
}

func informed(t *Table) (w planner.World) {
	t.Inform(&w)
	return w
}

func reasons(t *Table) (out []string) {
	for _, r := range t.Refusals() {
		out = append(out, r.Reason)
	}
	return out
}

func failure(code string, replan bool) executor.Outcome {
	return executor.Outcome{State: executor.Failed, Replan: replan, Err: &topology.Fault{Code: code, Err: errors.New(code)}}
}

func event(t *testing.T, kind events.Kind, p planner.Plan, by string, data any) events.Event {
	t.Helper()
	e, err := events.New(events.Fact{Cluster: "app", Kind: kind, Node: p.Node, Recovery: p.ID}, by, start, data)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func TestWhatRunsSideBySide(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		running, next planner.Plan
		want          bool
	}{
		"a link beside a recovery": {recovery, link, true},
		"a recovery beside a link": {link, recovery, true},
		"two plans for nodes":      {recovery, planner.Plan{ID: "other", Kind: planner.Readmit, Node: "n2"}, false},
		"different links":          {link, linkPlan("other", "n3"), true},
		"a shared link":            {link, linkPlan("other", "n3", "n2"), false},
		"the same plan":            {link, link, false},
	} {
		table := newTable()
		if !table.Begin(c.running, nil, start) || !table.Running(c.running.ID) {
			t.Fatalf("%s: the first does not run", name)
		}
		table.DecidedNodes(planner.Decision{}) // no decision forgets a run
		table.DecidedLinks(planner.World{Now: start}, planner.Decision{})
		if got := table.Begin(c.next, nil, start); got != c.want {
			t.Errorf("%s: begins: %t", name, got)
		}
		table.Ended(c.running, executor.Outcome{State: executor.Cancelled}, start)
		if !c.want && !table.Begin(c.next, nil, start.Add(time.Second)) {
			t.Errorf("%s: it still waits", name)
		}
	}
}

func TestBackOff(t *testing.T) {
	t.Parallel()
	const soon, later = 250 * time.Millisecond, 10 * time.Second
	type outcomes = []executor.Outcome
	for name, c := range map[string]struct {
		plan  planner.Plan
		runs  outcomes
		pause time.Duration
	}{
		"a new plan may succeed":      {recovery, outcomes{failure("x", true)}, soon},
		"a person has to act":         {recovery, outcomes{failure("x", false)}, later},
		"again and again":             {recovery, outcomes{failure("x", false), failure("x", false), failure("x", false)}, 4 * later},
		"another agent has the lock":  {readmit, outcomes{{State: executor.Yielded}}, soon},
		"a success ends it":           {recovery, outcomes{failure("x", false), {State: executor.Verified}}, 0},
		"cancelled":                   {recovery, outcomes{{State: executor.Cancelled}}, 0},
		"a readmission reads it all":  {readmit, outcomes{failure("x", true)}, later},
		"a healed link rests briefly": {link, outcomes{failure("x", false), {State: executor.Healed}}, soon},
		"a link that needs a person":  {link, outcomes{failure("x", false)}, later},
	} {
		table := newTable()
		for _, out := range c.runs {
			table.Ended(c.plan, out, start)
		}
		w := informed(table)
		if got := max(w.Notes.Attempts[c.plan.ID].Pause, w.LinkAttempts[c.plan.ID].Pause); got != c.pause {
			t.Errorf("%s: the planner is told of a pause of %s, want %s", name, got, c.pause)
		}
		if c.pause > 0 && table.Begin(c.plan, nil, start.Add(c.pause-1)) || !table.Begin(c.plan, nil, start.Add(c.pause)) {
			t.Errorf("%s: it does not begin after %s", name, c.pause)
		}
	}
}

// The planner lifts the back-off of nodes; an operator's retry that of links too.
func TestBackOffIsLifted(t *testing.T) {
	t.Parallel()
	for _, retry := range []bool{false, true} {
		table := newTable()
		table.Ended(recovery, failure("x", false), start)
		table.Ended(link, failure("x", false), start)
		w := informed(table)
		w.Now, w.Orders.Retry = start, retry
		d := planner.Decide(w)
		table.DecidedNodes(d)
		table.DecidedLinks(w, d)
		for _, p := range []planner.Plan{recovery, link} {
			if got := table.Begin(p, nil, start); got != retry {
				t.Errorf("retry %t: %s begins: %t", retry, p.Kind, got)
			}
		}
	}
}

func TestCancel(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		plan planner.Plan
		node string
		want bool
	}{{recovery, "n1", true}, {readmit, "n1", true}, {recovery, "n2", false}, {rejoin, "n1", false}, {link, "n1", false}} {
		table := newTable()
		ctx, cancel := context.WithCancelCause(t.Context())
		table.Begin(c.plan, cancel, start)
		table.Cancel(c.node)
		if got := errors.Is(context.Cause(ctx), executor.ErrCancelled); got != c.want {
			t.Errorf("%s of n1, cancelled for %s: %t", c.plan.Kind, c.node, got)
		}
	}
}

func TestAnothersRecoveryIsAnAlarmOnlyIfItLasts(t *testing.T) {
	t.Parallel()
	table := newTable()
	running := &planner.Refusal{Reason: planner.RecoveryRunning, Wait: true}
	for _, after := range []time.Duration{0, 30 * time.Second, time.Minute} {
		if got := table.Refuse(recovery, running, start.Add(after)); got != (after == time.Minute) {
			t.Errorf("after %s: published: %t", after, got)
		}
	}
}

func TestRefusalsArePublishedOnce(t *testing.T) {
	t.Parallel()
	lasting, other := &planner.Refusal{Reason: planner.NoMajority}, &planner.Refusal{Reason: planner.NodeNotReady}
	passing, paused := &planner.Refusal{Reason: planner.NodeUnreachable, Wait: true}, &planner.Refusal{Reason: planner.IsPaused, Wait: true}
	relay := planner.Plan{Kind: planner.Relay}
	type step struct {
		plan    planner.Plan
		refusal *planner.Refusal
		want    bool
	}
	for name, steps := range map[string][]step{
		"of a node":                {{recovery, lasting, true}, {recovery, lasting, false}, {recovery, other, true}, {recovery, nil, false}, {recovery, other, true}},
		"of another plan for it":   {{recovery, lasting, true}, {rejoin, lasting, false}},
		"one that may pass":        {{recovery, passing, false}, {recovery, passing, false}, {recovery, passing, true}, {recovery, passing, false}},
		"a pause":                  {{recovery, paused, true}},
		"of a link":                {{link, passing, true}, {link, nil, false}, {link, passing, false}, {link, other, true}},
		"of a relay":               {{relay, lasting, true}, {relay, lasting, false}, {relay, nil, false}, {relay, lasting, true}},
		"of a relay that may pass": {{relay, passing, false}, {relay, passing, false}, {relay, passing, false}},
	} {
		table := newTable()
		for i, s := range steps {
			now := start.Add(time.Duration(i) * Patience / 2)
			var got bool
			if s.plan.Kind == planner.Relay {
				refused := map[planner.Direction]*planner.Refusal{}
				if s.refusal != nil {
					refused[planner.Direction{Provider: "n2", Subscriber: "n1"}] = s.refusal
				}
				got = len(table.RefuseRelays(refused, now)) > 0
			} else {
				got = table.Refuse(s.plan, s.refusal, now)
			}
			if got != s.want {
				t.Errorf("%s, step %d: published: %t", name, i, got)
			}
			if shown := reasons(table); s.plan.Kind != planner.Link && (len(shown) == 1) != (s.refusal != nil) {
				t.Errorf("%s, step %d: shown: %v", name, i, shown)
			}
		}
	}
}

// Another agent's refusal is shown as long as the same plan is needed, and this agent has neither a
// refusal of its own nor an empty plan.
func TestRefusalsOfOthers(t *testing.T) {
	t.Parallel()
	locked := events.Refused{Plan: string(planner.Recovery), Reason: "table_locked"}
	own := &planner.Refusal{Reason: planner.NoMajority}
	earlier := planner.Plan{ID: planner.Trigger{Kind: loss.Kind, Node: "n1", Incarnation: "life.1"}.PlanID("app"), Node: "n1"}
	for name, c := range map[string]struct {
		then func(*Table)
		want []string
	}{
		"of another agent":     {func(v *Table) { v.RefuseQuietly(recovery, nil, start) }, []string{"table_locked"}},
		"of an earlier loss":   {func(v *Table) { v.Follow(event(t, events.RecoveryRefused, earlier, "n2", locked), "n3") }, nil},
		"seen itself":          {func(v *Table) { v.RefuseQuietly(rejoin, own, start) }, []string{"no_majority"}},
		"seen no more":         {func(v *Table) { v.RefuseQuietly(recovery, own, start); v.RefuseQuietly(recovery, nil, start) }, []string{"table_locked"}},
		"nothing to do":        {func(v *Table) { v.RefuseQuietly(planner.Plan{ID: recovery.ID, Node: "n1"}, nil, start) }, nil},
		"it goes on":           {func(v *Table) { v.Follow(event(t, events.RecoveryStarted, recovery, "n2", events.Started{}), "n3") }, nil},
		"this agent acts now":  {func(v *Table) { v.Refuse(recovery, nil, start) }, nil},
		"nothing is asked for": {func(v *Table) { v.RefuseQuietly(recovery, own, start); v.DecidedNodes(planner.Decision{}) }, nil},
	} {
		table := newTable()
		table.Follow(event(t, events.RecoveryRefused, recovery, "n2", locked), "n3")
		c.then(table)
		if got := reasons(table); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestAReadmissionWaitsForAChoice(t *testing.T) {
	t.Parallel()
	elsewhere := event(t, events.RecoveryFailed, readmit, "n2", events.Failed{Plan: string(planner.Readmit), Reason: "choose"})
	for name, c := range map[string]struct {
		do      func(*Table)
		stopped bool
	}{
		"here":            {func(v *Table) { v.Ended(readmit, failure("choose", false), start) }, true},
		"another fault":   {func(v *Table) { v.Ended(readmit, failure("network", false), start) }, false},
		"elsewhere":       {func(v *Table) { v.Follow(elsewhere, "n3"); v.DecidedNodes(planner.Decision{}) }, true},
		"this agent acts": {func(v *Table) { v.Follow(elsewhere, "n3"); v.DecidedNodes(planner.Decision{Acts: true}) }, false},
		"acknowledged":    {func(v *Table) { v.Ended(readmit, failure("choose", false), start); v.Acknowledge("n1") }, false},
		"an event says so": {func(v *Table) {
			v.Ended(readmit, failure("choose", false), start)
			v.Follow(event(t, events.RecoveryAcknowledged, readmit, "n2", events.Said{}), "n3")
			v.Follow(event(t, events.NodeRejoined, readmit, "n2", events.Rejoined{}), "n3")
		}, true},
	} {
		table := newTable()
		c.do(table)
		if _, got := informed(table).Stopped[readmit.ID]; got != c.stopped {
			t.Errorf("%s: stopped: %t", name, got)
		}
	}
}

// What has stopped the plan of a link outlasts the time until the link is found stopped again, but not for ever.
func TestTheFaultOfALinkIsRemembered(t *testing.T) {
	t.Parallel()
	for unwanted, want := range map[time.Duration][]string{time.Minute: {"undecided"}, 2 * forgetLinkAfter: nil} {
		table := newTable()
		table.Ended(link, failure("undecided", false), start)
		table.Follow(event(t, events.RecoveryFailed, link, "n3", events.Failed{Plan: string(planner.Link), Reason: "undecided"}), "n3")
		if pause := informed(table).LinkAttempts[link.ID].Pause; pause != 10*time.Second {
			t.Errorf("the event of an own run counts again: %s", pause)
		}
		w := planner.World{Now: start.Add(unwanted)}
		table.DecidedLinks(w, planner.Decision{})
		if got := reasons(table); got != nil {
			t.Errorf("shown while it is not wanted: %v", got)
		}
		table.DecidedLinks(w, planner.Decision{Links: []planner.Case{{Plan: link}}})
		if got := reasons(table); !slices.Equal(got, want) {
			t.Errorf("after %s: %v, want %v", unwanted, got, want)
		}
	}
}

// Anybody may have published a failure, also under this agent's name.
func TestAPublishedFailureIsOnlyShown(t *testing.T) {
	t.Parallel()
	change := planner.Plan{ID: "deployment", Kind: planner.Schema, Node: "n1"}
	for _, by := range []string{"n2", "n3"} {
		table := newTable()
		table.DecidedLinks(planner.World{Now: start}, planner.Decision{Links: []planner.Case{{Plan: link}}})
		table.DecidedSchemas([]planner.Case{{Plan: change, Trigger: planner.SchemaWork{Rows: true}.Trigger("n1")}}, nil)
		for _, p := range []planner.Plan{link, change} {
			table.Follow(event(t, events.RecoveryFailed, p, by, events.Failed{Plan: string(p.Kind), Reason: "heard"}), "n3")
			if !table.Due(p, start) {
				t.Errorf("%s has delayed the %s plan", by, p.Kind)
			}
		}
		if !table.SchemaChanging() {
			t.Errorf("%s has ended the wait for a schema change", by)
		}
		if got := reasons(table); !slices.Equal(got, []string{"heard", "heard"}) {
			t.Errorf("shown: %v", got)
		}
		table.Ended(link, executor.Outcome{State: executor.Healed}, start)
		if got := reasons(table); len(got) != 1 {
			t.Errorf("shown after an own run has succeeded: %v", got)
		}
	}
}

// An agent that has just started knows of no run, and one that does not act only of those that others publish.
func TestRowsInDoubtAreShownByEveryAgent(t *testing.T) {
	t.Parallel()
	table, plan := newTable(), planner.Plan{ID: "deployment", Kind: planner.Schema, Node: "n1"}
	shows := func(want string) {
		t.Helper()
		if got := table.Refusals(); len(got) != 1 || got[0].Why != want {
			t.Errorf("shown is %+v, want %q", got, want)
		}
	}
	table.DecidedSchemas([]planner.Case{{Plan: plan}}, &planner.Refusal{Reason: "doubt", Why: "some rows"})
	shows("some rows")
	for _, rows := range []string{"rows 1 and 2", "row 2"} {
		table.Follow(event(t, events.RecoveryFailed, plan, "n2", events.Failed{Plan: string(planner.Schema), Reason: "doubt", Error: rows}), "n3")
		shows(rows)
	}
	table.DecidedSchemas(nil, nil)
	if len(table.Refusals()) > 0 {
		t.Errorf("still shown: %+v", table.Refusals())
	}
}

func TestSchemaChanging(t *testing.T) {
	t.Parallel()
	table, plan := newTable(), planner.Plan{ID: "deployment", Kind: planner.Schema, Node: "n1"}
	for _, rows := range []bool{false, true} {
		table.DecidedSchemas([]planner.Case{{Plan: plan, Trigger: planner.SchemaWork{Rows: rows}.Trigger("n1")}}, nil)
		if got := table.SchemaChanging(); got != rows {
			t.Errorf("a change that concerns rows (%t): %t", rows, got)
		}
	}
	table.Ended(plan, failure("refused", false), start)
	if table.SchemaChanging() {
		t.Error("a plan that has stopped is under way")
	}
}

func TestRoundsPaceTheirRelay(t *testing.T) {
	t.Parallel()
	table, l := newTable(), planner.RelayedLink{Provider: "n2"}
	l.Target = "n1"
	for range 2 {
		table.RoundEnded(l, false, false, &planner.Refusal{Reason: "x"}, start)
		table.RefuseRelays(nil, start)
		table.DecidedNodes(planner.Decision{})
	}
	if note := table.RelayNotes()[l.Direction()]; note.Failures != 2 || !note.Rest.After(start) {
		t.Errorf("%+v", note)
	}
}

func TestSchemaChangeEndsTheBackOffOfARecovery(t *testing.T) {
	t.Parallel()
	table, schema := newTable(), planner.Plan{ID: "schema", Kind: planner.Schema, Node: "n2"}
	for i, c := range []struct {
		out executor.Outcome
		due bool
	}{
		{failure("lock_timeout", true), true},
		{failure("lock_timeout", true), false},
		{executor.Outcome{State: executor.Healed}, true},
	} {
		table.Ended(recovery, failure("table_missing", false), start)
		table.Ended(schema, c.out, start)
		if due := table.Due(recovery, start); due != c.due {
			t.Errorf("after run %d of the schema plan, the recovery is due: %v, want %v", i+1, due, c.due)
		}
	}
}
