package schedule

import (
	"testing"
	"time"

	"healer/planner"
)

func TestWhatYieldsToWhat(t *testing.T) {
	t.Parallel()
	const year = 365 * 24 * time.Hour
	rows := 0
	for _, c := range []struct {
		work Work
		to   Obstacle
		want time.Duration
	}{
		{NodePlan, RunningNodePlan, NoLimit},
		{LinkPlan, RunningLinkPlan, NoLimit},
		{OperatorChoice, RunningLinkPlan, 2 * time.Minute},
		{SchemaPlan, RunningSchemaPlan, NoLimit},
		{RelayRound, NewNodeLoss, NoLimit},
		{BackgroundCheck, NodeOutOfMesh, NoLimit},
		{BackgroundCheck, PendingComparison, time.Minute},
		{ConstraintCheck, InitialCopy, NoLimit},
		{TriggerCheck, UnreachableNode, 4 * time.Second},
		{BackgroundCheck, SchemaChange, time.Minute},
		{DeliveryReport, SchemaChange, time.Minute},
		{ComparisonPlan, SchemaChange, time.Minute},
		{NewLinkPlan, SchemaChange, time.Minute},
		{Readmission, SchemaBehind, time.Minute},
		{SchemaPlan, OngoingDDL, 5 * time.Second},
		{SchemaPlan, NodeNotReady, 15 * time.Second},
		{Handover, SchemaAhead, 8 * time.Second},
		{Shutdown, SchemaAhead, 30 * time.Second},
		{Succession, SchemaAhead, time.Minute},
		// These must not wait, because the obstacle may itself be waiting for them.
		{LinkPlan, RunningNodePlan, 0},
		{SchemaPlan, RunningNodePlan, 0},
		{NodePlan, RunningLinkPlan, 0},
		{NodePlan, RunningSchemaPlan, 0},
		{LinkPlan, RunningSchemaPlan, 0},
	} {
		if got := MaxWait(c.work, c.to); got != c.want {
			t.Errorf("%s yields to %s for %s, want %s", c.work, c.to, got, c.want)
		}
		for waited, want := range map[time.Duration]bool{-time.Second: c.want > 0, min(c.want, year) - 1: c.want > 0, min(c.want, year): c.want == NoLimit} {
			if got := Yields(c.work, c.to, waited); got != want {
				t.Errorf("%s yields to %s after %s: %t", c.work, c.to, waited, got)
			}
		}
		if c.want > 0 {
			rows++
		}
	}
	if got := len(Exclusions()); got != rows {
		t.Errorf("the table has %d rows, and this test knows %d", got, rows)
	}
	for _, e := range Exclusions() {
		if e.Why == "" {
			t.Errorf("%s yields to %s without a reason", e.Work, e.YieldsTo)
		}
	}
}

func TestAnObstacleIsTimedFromItsStart(t *testing.T) {
	t.Parallel()
	table := newTable()
	for _, c := range []struct {
		name          string
		second        int
		work          Work
		to            Obstacle
		present, want bool
	}{
		{"no obstacle", 0, BackgroundCheck, SchemaChange, false, false},
		{"it appears", 10, BackgroundCheck, SchemaChange, true, true},
		{"just before the limit", 69, BackgroundCheck, SchemaChange, true, true},
		{"at the limit", 70, BackgroundCheck, SchemaChange, true, false},
		{"other work shares the timer", 70, ComparisonPlan, SchemaChange, true, false},
		{"another obstacle has its own", 70, BackgroundCheck, PendingComparison, true, true},
		{"it ends", 80, DeliveryReport, SchemaChange, false, false},
		{"it appears again", 90, BackgroundCheck, SchemaChange, true, true},
		{"work without a row", 90, RelayRound, SchemaChange, true, false},
	} {
		if got := table.Yields(c.work, c.to, c.present, start.Add(time.Duration(c.second)*time.Second)); got != c.want {
			t.Errorf("%s: yields: %t", c.name, got)
		}
	}
}

func TestSchemaPlansRunBesideOtherKinds(t *testing.T) {
	t.Parallel()
	table := newTable()
	for _, p := range []planner.Plan{recovery, {ID: "schema", Kind: planner.Schema, Links: link.Links}, link} {
		if !table.Begin(p, nil, start) {
			t.Errorf("the %s plan waits", p.Kind)
		}
	}
	if table.Begin(planner.Plan{ID: "another", Kind: planner.Schema}, nil, start) {
		t.Error("two schema plans run at once")
	}
}
