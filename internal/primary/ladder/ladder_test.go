package ladder_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"healer/internal/primary/ladder"
	"healer/planner"
	"healer/topology"
)

// stuck is a mesh whose followers n2 and n3 both fail at a transaction of n1.
func stuck() ladder.Input {
	names := []string{"n1", "n2", "n3"}
	w := planner.World{Now: time.Unix(100, 0), Orders: planner.Orders{Policy: planner.Policy{Mode: planner.ModeAuto, HealLinks: true, Rebuild: true}}}
	for _, name := range names {
		n := topology.NodeState{Name: name, Reachable: true, Flushed: 90}
		for _, from := range names {
			if from != name {
				n.Subscriptions = append(n.Subscriptions, topology.Subscription{Name: from, Provider: from, Enabled: true, Progress: 50})
			}
		}
		w.Observation.Nodes = append(w.Observation.Nodes, n)
		w.Lives = append(w.Lives, planner.Life{Node: name, State: planner.StateUp})
	}
	for _, to := range names[1:] {
		w.Flows = append(w.Flows, topology.Flow{Provider: "n1", Subscriber: to, State: topology.FlowFailing, Since: w.Now, Cause: topology.Cause{Kind: topology.CauseApplyError}})
	}
	return ladder.Input{World: w, Primary: "n1", Acts: true, Migrates: true}
}

func fault(code string) *topology.Fault {
	return &topology.Fault{Code: code, Err: errors.New("error " + code)}
}

func summary(d ladder.Decision) string {
	var out []string
	for _, node := range d.Unblock {
		out = append(out, "unblock "+node)
	}
	if d.Apply != nil && d.Apply.Run {
		out = append(out, "apply")
	}
	if d.Apply != nil && d.Apply.Refusal != nil && d.Apply.Refusal.Reason == ladder.Code {
		out = append(out, d.Apply.Refusal.Why)
	}
	for _, b := range d.CallOff {
		out = append(out, "unbar "+b.Node+" on "+b.On)
	}
	for _, c := range d.Stuck {
		out = append(out, c.Refusal.Why)
	}
	if d.Rebuild != nil {
		out = append(out, "rebuild "+d.Rebuild.Plan.Node+" from "+d.Rebuild.Plan.Source)
	}
	return strings.Join(out, ", ")
}

func TestRungs(t *testing.T) {
	t.Parallel()
	type input = ladder.Input
	n3Lags := func(in *input) { in.World.Observation.Nodes[2].Subscriptions[0].Progress = 40 }
	for name, c := range map[string]struct {
		change func(*input)
		// first is the decision before Healer has tried to apply the transaction, and then the one after that has failed.
		first, then string
	}{
		"both stop":              {func(*input) {}, "apply", "rebuild n2 from n1"},
		"one has less":           {n3Lags, "apply", "rebuild n3 from n1"},
		"all nodes write":        {func(in *input) { in.Primary = "" }, "", ""},
		"another is the primary": {func(in *input) { in.Primary = "n2" }, "", ""},
		"another agent acts":     {func(in *input) { in.Acts = false }, "", ""},
		"paused":                 {func(in *input) { in.World.Orders.Paused = []string{"n1"} }, "", ""},
		"advice only":            {func(in *input) { in.World.Orders.Policy.Mode = planner.ModeAdvise }, "", ""},
		"links are not healed":   {func(in *input) { in.World.Orders.Policy.HealLinks = false }, "", ""},
		"rebuilds are manual":    {func(in *input) { in.World.Orders.Policy.Rebuild = false }, "apply", "apply"},
		"schemas may differ":     {func(in *input) { in.Migrates = false }, "apply", "apply"},
		"a schema change runs":   {func(in *input) { in.SchemaChanging = true }, "", ""},
		"the third node is down": {
			func(in *input) { in.World.Lives[2].State = planner.StateFailed }, "apply",
			"apply, error 23514; agents cannot rebuild n2: n3 is down, or has not rejoined yet",
		},
		"only it has some commits": {
			func(in *input) { n3Lags(in); in.World.Flows = in.World.Flows[:1] }, "apply",
			"apply, error 23514; agents cannot rebuild n2: no other node could replace the primary n1 without losing commits that n2 has received",
		},
		"a rebuild was interrupted": {
			func(in *input) {
				in.World.Observation.Nodes[0].Bars = []topology.Bar{{Node: "n3", Reason: ladder.Code}}
				in.World.Observation.Nodes[2].Subscriptions[0].Enabled = false
			}, "apply, rebuild n3 from n1", "apply",
		},
		"it had changed nothing yet": {
			func(in *input) {
				in.World.Observation.Nodes[1].Bars = []topology.Bar{{Node: "n3", Reason: ladder.Code}}
				in.Primary = ""
			}, "unbar n3 on n2", "unbar n3 on n2",
		},
	} {
		var l ladder.Ladder
		in := stuck()
		c.change(&in)
		d := l.Step(in)
		if d.Apply != nil {
			l.Applied(d.Apply.Plan, fault("23514"))
		}
		in.World.Now = in.World.Now.Add(ladder.RebuildAfter)
		if first, then := summary(d), summary(l.Step(in)); first != c.first || then != c.then {
			t.Errorf("%s: %q, then %q; want %q, then %q", name, first, then, c.first, c.then)
		}
	}
}

func TestOnlyALastingFailureOfTheSameTransactionLeadsToARebuild(t *testing.T) {
	t.Parallel()
	var l ladder.Ladder
	in := stuck()
	expect := func(want string) {
		t.Helper()
		d := l.Step(in)
		d.Unblock = nil
		if got := summary(d); got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
	plan := l.Step(in).Apply.Plan
	l.Applied(plan, nil)
	expect("apply")
	l.Applied(plan, fault("42501"))
	expect("apply")
	l.Applied(plan, fault("XX000"))
	expect("")
	in.World.Now = in.World.Now.Add(ladder.RebuildAfter)
	expect("rebuild n2 from n1")
	expect("")
	l.Rebuilt("n2", ladder.Outcome{Failure: fault("no role")}, in.World.Now)
	expect("apply, error XX000; agents cannot rebuild n2: error no role")
	in.World.Now = in.World.Now.Add(10 * time.Second)
	expect("rebuild n2 from n1")
	l.Rebuilt("n2", ladder.Outcome{}, in.World.Now)
	in.World.Now = in.World.Now.Add(10 * time.Second)
	expect("apply")
	in.World.Now = in.World.Now.Add(time.Hour)
	in.World.Observation.Nodes[1].Subscriptions[0].Progress++
	expect("apply")
}

func TestReadersGetTheirTurn(t *testing.T) {
	t.Parallel()
	var l ladder.Ladder
	in := stuck()
	in.World.Flows, in.World.Behind = nil, []planner.Direction{{Provider: "n1", Subscriber: "n2"}, {Provider: "n1", Subscriber: "n3"}}
	for _, want := range []string{"", "", "unblock n2"} {
		if got := summary(l.Step(in)); got != want {
			t.Errorf("at %v: got %q, want %q", in.World.Now, got, want)
		}
		in.World.Now = in.World.Now.Add(ladder.ReadersTurn / 2)
		in.World.Observation.Nodes[2].Subscriptions[0].Progress++
	}
}

func TestSchemaIsCopiedOnlyIfAnObjectIsMissing(t *testing.T) {
	t.Parallel()
	for code, missing := range map[string]bool{"table_missing": true, "constraint_violated": false} {
		var l ladder.Ladder
		in := stuck()
		in.World.Flows[0].Cause.Kind = topology.CauseSchema
		first := l.Step(in)
		l.Applied(first.Apply.Plan, fault(code))
		in.World.Now = in.World.Now.Add(ladder.RebuildAfter)
		second := l.Step(in)
		in.World.Now = in.World.Now.Add(ladder.SchemaTurn)
		third := l.Step(in)
		if first.CopySchema || second.CopySchema != missing || third.CopySchema || (second.Rebuild == nil) != missing || (third.Rebuild != nil) != missing {
			t.Errorf("%s: %+v, then %+v, then %+v", code, first, second, third)
		}
	}
}

func TestACopyThatKeepsFailingLeadsToARebuild(t *testing.T) {
	t.Parallel()
	on := func(node string) *topology.Fault { return &topology.Fault{Code: "schema_refused", Node: node} }
	differ, both := on("n2"), []string{"n2", "n3"}
	for name, c := range map[string]struct {
		failure *topology.Fault
		nodes   []string
		between func(*ladder.Ladder, *ladder.Input)
		delay   time.Duration
		want    string
	}{
		"no node is named":    {failure: on("")},
		"only one differs":    {failure: on(""), nodes: []string{"n3"}, want: "rebuild n3 from n1"},
		"it was a while ago":  {failure: differ, delay: time.Minute},
		"one node refuses":    {failure: on("n3"), want: "rebuild n3 from n1"},
		"the primary refuses": {failure: on("n1")},
		"a grant is missing":  {failure: &topology.Fault{Code: "schema_rights", Node: "n2"}},
		"a plan has worked":   {failure: differ, between: func(l *ladder.Ladder, _ *ladder.Input) { l.Copied() }},
		"a node was rebuilt":  {failure: differ, between: func(l *ladder.Ladder, in *ladder.Input) { l.Rebuilt("n2", ladder.Outcome{}, in.World.Now) }},
		"the primary moves":   {failure: differ, between: func(_ *ladder.Ladder, in *ladder.Input) { in.Primary = "n2" }},
		"a node is down":      {failure: differ, between: func(_ *ladder.Ladder, in *ladder.Input) { in.World.Lives[2].State = planner.StateFailed }},
	} {
		var l ladder.Ladder
		in := stuck()
		in.World.Flows = nil
		l.Step(in)
		if c.nodes == nil {
			c.nodes = both
		}
		l.NotCopied("n1", c.nodes, c.failure, in.World.Now)
		if c.between != nil {
			c.between(&l, &in)
		}
		in.World.Now = in.World.Now.Add(ladder.RebuildAfter)
		early := summary(l.Step(in))
		l.NotCopied("n1", c.nodes, c.failure, in.World.Now)
		in.World.Now = in.World.Now.Add(c.delay)
		if d := l.Step(in); early != "" || summary(d) != c.want || d.UnlessMoved {
			t.Errorf("%s: %q, then %q; want nothing, then %q", name, early, summary(d), c.want)
		}
	}
}

func TestEachNodeHasItsOwnTimeToTakeACopy(t *testing.T) {
	t.Parallel()
	var l ladder.Ladder
	in := stuck()
	in.World.Flows = nil
	l.Step(in)
	for _, c := range []struct{ node, want string }{{"n3", ""}, {"n2", ""}, {"n3", "rebuild n3 from n1"}} {
		l.NotCopied("n1", []string{"n2", "n3"}, &topology.Fault{Node: c.node}, in.World.Now)
		if got := summary(l.Step(in)); got != c.want {
			t.Errorf("after a refusal by %s: %q, want %q", c.node, got, c.want)
		}
		in.World.Now = in.World.Now.Add(ladder.RebuildAfter)
	}
}

func TestAFailureCountsWhileTheLinksStopAgainOneByOne(t *testing.T) {
	t.Parallel()
	var l ladder.Ladder
	in := stuck()
	both := in.World.Flows
	l.Applied(l.Step(in).Apply.Plan, fault("table_missing"))
	for _, flows := range []topology.Flows{both[:1], both[1:], both} {
		in.World.Flows = flows
		if d := l.Step(in); d.Apply.Run || !d.CopySchema {
			t.Errorf("with %v stopped: %q, CopySchema %v", flows, summary(d), d.CopySchema)
		}
	}
}

func TestRebuildsThatDoNotHelpEnd(t *testing.T) {
	t.Parallel()
	lasting := &topology.Fault{Class: topology.Permanent, Err: errors.New("refused")}
	passing := &topology.Fault{Class: topology.Transient, Err: errors.New("n1 is down")}
	const tries = 20
	for name, c := range map[string]struct {
		outcome ladder.Outcome
		want    int
		says    string
	}{
		"the link stops again":      {ladder.Outcome{Emptied: true, Copied: true}, 2, "2 rebuilds have not helped"},
		"the copy cannot catch up":  {ladder.Outcome{Emptied: true, Copied: true, Failure: lasting}, 2, "ended with: refused"},
		"the copy fails":            {ladder.Outcome{Emptied: true, Failure: lasting}, 5, "5 attempts to copy"},
		"the copy is interrupted":   {ladder.Outcome{Emptied: true, Failure: passing}, tries, "rebuild n2"},
		"the node is never emptied": {ladder.Outcome{Failure: lasting}, tries, "rebuild n2"},
	} {
		var l ladder.Ladder
		in := stuck()
		plan := l.Step(in).Apply.Plan
		rebuilds, said := 0, ""
		try := func() {
			l.Applied(plan, fault("23514"))
			in.World.Now = in.World.Now.Add(20 * time.Minute)
			d := l.Step(in)
			said = summary(d)
			if d.Rebuild == nil {
				return
			}
			rebuilds++
			l.Rebuilt("n2", c.outcome, in.World.Now)
			if nodes := in.World.Observation.Nodes; c.outcome.Emptied && c.outcome.Failure != nil {
				nodes[0].Bars = []topology.Bar{{Node: "n2", Reason: ladder.Code}, {Node: "n2", Reason: topology.BarRebuild}}
				nodes[1].Subscriptions[0].Enabled = false
			}
		}
		for range tries {
			try()
		}
		if rebuilds != c.want || !strings.Contains(said, c.says) {
			t.Errorf("%s: %d rebuilds and %q, want %d and %q", name, rebuilds, said, c.want, c.says)
		}
		l.Retry()
		try()
		if rebuilds != c.want+1 {
			t.Errorf("%s: after an operator's retry: %q", name, said)
		}
	}
}

func TestARebuildThatHasHelpedDoesNotCount(t *testing.T) {
	t.Parallel()
	var l ladder.Ladder
	in := stuck()
	stopped := in.World.Flows
	for i, c := range []struct {
		followed time.Duration
		cause    string
	}{{0, "23514"}, {0, "23514"}, {0, "22012"}, {2 * time.Hour, "23514"}} {
		in.World.Flows = nil
		in.World.Now = in.World.Now.Add(c.followed)
		l.Step(in)
		in.World.Flows = stopped
		l.Applied(l.Step(in).Apply.Plan, fault(c.cause))
		in.World.Now = in.World.Now.Add(10 * time.Minute)
		if d := l.Step(in); d.Rebuild == nil {
			t.Fatalf("rebuild %d: %q", i+1, summary(d))
		}
		l.Rebuilt("n2", ladder.Outcome{Emptied: true, Copied: true}, in.World.Now)
	}
}

func TestWritersGetOneTryOfTheSecondRemedy(t *testing.T) {
	t.Parallel()
	var l ladder.Ladder
	in := stuck()
	in.Primary = ""
	if cases := l.AmongWriters(in); len(cases) > 0 {
		t.Fatalf("the workers have not had their turn: %+v", cases)
	}
	in.World.Now = in.World.Now.Add(ladder.WorkersTurn)
	cases := l.AmongWriters(in)
	if len(cases) != 1 || !cases[0].Run || len(cases[0].Plan.Links) != 2 {
		t.Fatalf("got %+v, want one plan for both links", cases)
	}
	l.Applied(cases[0].Plan, fault("23514"))
	if cases := l.AmongWriters(in); len(cases) > 0 {
		t.Errorf("the plan has failed, and is repeated: %+v", cases)
	}
	in.World.Observation.Nodes[1].Subscriptions[0].Progress++
	if len(l.AmongWriters(in)) != 1 {
		t.Error("a later transaction gets no plan")
	}
}
