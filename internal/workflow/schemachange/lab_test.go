package schemachange_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"healer/config"
	"healer/executor"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/ddl"
	"healer/internal/lab/localpg"
	"healer/internal/workflow"
	"healer/internal/workflow/schemachange"
	"healer/internal/workflow/workflowtest"
	"healer/planner"
	"healer/topology"
)

// lab does for a mesh what an agent does.
type lab struct {
	workflowtest.Lab
	memory *agreed.Memory
	// away are the nodes that count as lost. failpoint is that of the runs.
	away      []string
	failpoint func(executor.At, planner.Step) error
	// flows are the links as they were last surveyed.
	flows topology.Flows
	// confirmed is set for the runs of an operator.
	confirmed bool
}

func newLab(t *testing.T, o localpg.Options) *lab {
	t.Helper()
	o.Conf = map[string]string{"wal_retrieve_retry_interval": "200ms"}
	return labOf(workflowtest.With(t.Context(), t, o))
}

func labOf(base workflowtest.Lab) *lab {
	l := &lab{Lab: base, memory: agreed.New()}
	for _, n := range l.Mesh.Names() {
		l.Config.Nodes = append(l.Config.Nodes, config.Node{Name: n})
	}
	l.Eventually("all links are known", func() error {
		if !l.Engine.ObserveAll(l.Context()).ProvidersKnown() {
			return errors.New("one is not")
		}
		return nil
	})
	l.plans()
	return l
}

// plans reads the nodes and decides.
func (l *lab) plans() ([]schemachange.Planned, topology.Observation) {
	l.Helper()
	ctx := l.Context()
	w := planner.World{
		Observation: l.Engine.ObserveAll(ctx, l.away...), Memory: map[string]topology.Memory{}, Orders: planner.Orders{Policy: planner.Policy{Mode: planner.ModeAuto}},
	}
	for _, n := range w.Observation.Nodes {
		if !slices.Contains(l.away, n.Name) {
			w.Lives, w.Memory[n.Name] = append(w.Lives, planner.Life{Node: n.Name, State: planner.StateUp}), topology.Memory{Identity: n.Identity}
		}
	}
	w.Flows = l.flows
	followers, sound := w.SchemaRoles()
	q := agreed.Question{Now: map[string]agreed.Reading{}, Sound: sound, Confirmed: l.confirmed}
	for _, n := range followers {
		now, err := schemachange.Read(ctx, l.Servers[n], nil, nil)
		l.Must(err)
		q.Now[n], err = l.memory.Check(ctx, l.Servers[n], now)
		l.Must(err)
	}
	l.memory.Learn(q.Now)
	d := l.memory.Decide(q)
	d.Unfinished = d.Unfinished || schemachange.Outdated(w, q)
	return schemachange.Plans(w, d, q), w.Observation
}

// run carries out a plan. Like a killed agent it remembers nothing of the run.
func (l *lab) run(p schemachange.Planned, obs topology.Observation) workflow.Outcome {
	ctx, cancel := context.WithTimeout(l.Context(), 5*time.Minute)
	defer cancel()
	env := workflow.Env{
		Config: l.Config, Engine: l.Engine, Servers: l.Servers, Repairs: l.Repairs, Name: "test", Failpoint: l.failpoint, Lost: func() []string { return l.away },
	}
	return workflow.Run(ctx, env, workflow.Job{Plan: p.Plan, Trigger: p.Trigger, Observation: obs, Schema: p.Work})
}

// sync runs plans until none is left, and returns the error of the first that cannot be done.
func (l *lab) sync() (err error) {
	l.Helper()
	for range 8 {
		plans, obs := l.plans()
		if len(plans) == 0 {
			return nil
		}
		if plans[0].Refusal != nil {
			return plans[0].Refusal
		}
		out := l.run(plans[0], obs)
		err = out.Err
		if out.State != executor.Healed && out.State != executor.Yielded && !out.Replan {
			return fmt.Errorf("%w\n%s", err, planner.Explain(plans[0].Plan))
		}
	}
	return errors.Join(errors.New("plans do not end"), err)
}

// synced runs the plans, and checks that the nodes have one schema and no marks.
func (l *lab) synced() {
	l.Helper()
	l.Must(l.sync())
	ctx := l.Context()
	want, err := schemachange.Read(ctx, l.Servers["n1"], nil, nil)
	l.Must(err)
	for _, n := range l.Mesh.Names() {
		has, err := schemachange.Read(ctx, l.Servers[n], nil, nil)
		l.Must(err)
		marks, err := agreed.Marks(ctx, l.Servers[n])
		l.Must(err)
		if left := ddl.Compare(has, want); len(left)+len(marks) > 0 {
			l.Fatalf("%s lacks %v, and has the marks %v", n, left, marks)
		}
	}
}

// all checks that a query has this result on all nodes, once they have caught up. An empty one stands for that of n1.
func (l *lab) all(query, want string) {
	l.Helper()
	l.CaughtUp()
	query = "SELECT coalesce(string_agg(r::text, '' ORDER BY r::text), 'none') FROM (" + query + ") r"
	if want == "" {
		want = l.Text("n1", query)
	}
	for _, n := range l.Mesh.Names() {
		if got := l.Text(n, query); got != want {
			l.Errorf("%s has %.600s, want %.600s", n, got, want)
		}
	}
}

func (l *lab) fails(with string) {
	l.Helper()
	if err := l.sync(); err == nil || !strings.Contains(err.Error(), with) {
		l.Fatalf("got %v, want an error with %q", err, with)
	}
}
