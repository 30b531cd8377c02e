package history

import (
	"context"
	"errors"

	"healer/api"
	"healer/executor"
	"healer/planner"
	"healer/topology"
)

// Recoveries implements api.RecoverySource. It combines this agent's journal with the event stream, which also has the
// plans that other agents have run, and entries that were rotated out of the local journal.
func (h *History) Recoveries(context.Context) ([]api.Run, error) {
	entries, err := h.Journal.Entries()
	past := executor.Replay(append(entries, h.journals.all()...))
	runs := make([]api.Run, 0, len(past))
	for _, p := range past {
		run := runOf(p)
		if run.State == api.RecoveryRunning && !h.underWay(p) {
			run.State = api.RecoveryInterrupted
		}
		runs = append(runs, run)
	}
	return runs, err
}

// underWay reports whether a plan's run without a recorded end is still running. The journal alone cannot show that,
// because the run's agent may have been killed and perhaps restarted.
func (h *History) underWay(p executor.Past) bool {
	if p.Agent != h.Node {
		started, lives := h.Starts()[p.Agent]
		return lives && !p.Started.Before(started)
	}
	return h.Table.Running(p.Recovery)
}

// elsewhere returns the plan that another agent is running, or nil. It ignores plans for links and relays, which the
// status shows as link states.
func (h *History) elsewhere() *api.Recovery {
	for _, p := range executor.Replay(h.journals.unended()) {
		shown := p.Kind != "" && p.Kind != planner.Link && p.Kind != planner.Relay
		if p.Agent != h.Node && shown && h.underWay(p) {
			return new(runOf(p).Recovery)
		}
	}
	return nil
}

// runOf converts a plan's run from the journal for the API. A run without a recorded end is either still running or was
// killed.
func runOf(p executor.Past) api.Run {
	out := outcomeOf(p)
	r, ended := RecoveryOf(p.Plan, out)
	if !ended {
		r = api.Recovery{
			Kind: string(p.Kind), Node: p.Node, State: string(p.State), Source: p.Plan.Source,
			Started: p.Started, Duration: api.Duration(p.Duration), Error: topology.WithoutHint(p.Error, p.Hint),
			Hint: p.Hint, Unsent: p.Plan.Unsent,
		}
		if p.State == "" {
			r.State = api.RecoveryRunning
		}
	}
	r.ID = p.Recovery
	met := executor.Conflicts(out.Steps)
	run := api.Run{
		Recovery: r, Run: p.Run, Agent: p.Agent, Incarnation: p.Incarnation,
		Survivors: p.Plan.Survivors, Watermark: p.Plan.Watermark, Listed: met.Rows,
	}
	for _, s := range p.Steps {
		step := api.RunStep{
			Kind: string(s.Step.Kind), Node: s.Step.Node, Target: s.Step.Target, State: string(s.State),
			Attempts: s.Attempts, Started: s.Started, Duration: api.Duration(s.Duration),
			Evidence: s.Evidence, Figures: s.Figures, Error: topology.WithoutHint(s.Error, s.Hint), Hint: s.Hint,
		}
		for _, t := range s.Tries {
			step.Tries = append(step.Tries, api.RunTry{At: t.At, Error: t.Error})
		}
		run.Steps = append(run.Steps, step)
	}
	return run
}

// show displays a plan's run from the journal as the last recovery in the status, if the run has ended.
func (h *History) show(p executor.Past) {
	if r, ok := RecoveryOf(p.Plan, outcomeOf(p)); ok {
		r.ID = p.Recovery
		h.Ended(r)
	}
}

// showEnd calls show if the entry, which may come from any agent, ends a run.
func (h *History) showEnd(e executor.Entry) {
	if e.Event != executor.EntryEnd {
		return
	}
	for _, p := range executor.Replay(h.journals.of(e.Run)) {
		h.show(p)
	}
}

// outcomeOf returns a run's outcome according to the journal.
func outcomeOf(p executor.Past) executor.Outcome {
	out := executor.Outcome{State: p.State, Plan: p.Plan, Started: p.Started, Duration: p.Duration}
	if p.Error != "" {
		out.Err = &topology.Fault{Hint: p.Hint, Err: errors.New(p.Error)}
	}
	for _, s := range p.Steps {
		out.Steps = append(out.Steps, executor.StepOutcome{Step: s.Step, Figures: s.Figures, Conflicts: s.Conflicts})
	}
	return out
}
