package recovery

import (
	"fmt"
	"io"
	"time"

	"healer/executor"
	"healer/internal/command/cli"
	"healer/internal/data/migration/agreed"
	"healer/planner"
	"healer/topology"
)

// ran is the JSON result of `healer recovery run`.
type ran struct {
	planned
	DryRun bool `json:"dry_run"`
	// Outcome is nil if nothing was carried out.
	Outcome *outcome `json:"outcome,omitempty"`

	t   planner.Trigger
	obs topology.Observation
	// schema is the work of a plan of that kind.
	schema agreed.Work
	// again is true if another attempt may succeed; err is why this one did not.
	again bool
	err   error
}

// outcome is the result of the run.
type outcome struct {
	State      executor.State `json:"state"`
	Run        string         `json:"run"`
	DurationMS int64          `json:"duration_ms"`
	Steps      []stepped      `json:"steps"`
	Error      string         `json:"error,omitempty"`
	// Saved says where the versions of rows are that were replaced.
	Saved *topology.Repair `json:"saved,omitempty"`
	// Events says whether the events were published.
	Events string `json:"events"`
}

// stepped is the result of one step.
type stepped struct {
	Kind       planner.StepKind   `json:"kind"`
	Node       string             `json:"node,omitempty"`
	Target     string             `json:"target,omitempty"`
	State      executor.StepState `json:"state"`
	Attempts   int                `json:"attempts"`
	DurationMS int64              `json:"duration_ms"`
	Evidence   string             `json:"evidence,omitempty"`
	Figures    map[string]int64   `json:"figures,omitempty"`
	Error      string             `json:"error,omitempty"`
}

// take records the result of a run, with the plan after the fences.
func (d *ran) take(out executor.Outcome) {
	o := &outcome{State: out.State, Run: out.Run, DurationMS: out.Duration.Milliseconds()}
	for _, s := range out.Steps {
		step := stepped{
			Kind: s.Step.Kind, Node: s.Step.Node, Target: s.Step.Target, State: s.State, Attempts: s.Attempts,
			DurationMS: s.Duration.Milliseconds(), Evidence: s.Evidence, Figures: s.Figures,
		}
		if s.Err != nil {
			step.Error = s.Err.Error()
		}
		o.Steps = append(o.Steps, step)
	}
	if out.Err != nil {
		o.Error = out.Err.Error()
	}
	if out.State == executor.Verified || out.State == executor.Incomplete {
		d.Plan = out.Plan // else the plan lacks what could not be done
	}
	d.Outcome, d.err = o, out.Err
	d.again = out.State == executor.Yielded || (out.State == executor.Failed && out.Replan)
}

// yielded reports whether the run has given way to another session.
func (d *ran) yielded() bool { return d.Outcome != nil && d.Outcome.State == executor.Yielded }

func (d *ran) table(w io.Writer) {
	if d.Refusal == nil || !d.Empty() {
		d.explain(w)
	}
	if d.Outcome == nil {
		return
	}
	o := d.Outcome
	fmt.Fprintf(w, "\nrun %s: %s after %s\n", o.Run, o.State, (time.Duration(o.DurationMS) * time.Millisecond))
	var t cli.Table
	t.Row("STEP", "ON", "TARGET", "STATE", "TOOK", "TRIES", "EVIDENCE")
	hint := "" // the command ends with it
	if d.err != nil {
		_, hint = topology.Explained(d.err)
	}
	for _, s := range o.Steps {
		said := s.Evidence
		if s.Error != "" {
			said = topology.WithoutHint(s.Error, hint)
		}
		t.Row(s.Kind, s.Node, s.Target, s.State, time.Duration(s.DurationMS)*time.Millisecond, s.Attempts, said)
	}
	fmt.Fprint(w, &t)
	if o.Saved != nil {
		fmt.Fprintln(w, o.Saved.Note())
	}
	fmt.Fprintf(w, "events: %s\n", o.Events)
}
