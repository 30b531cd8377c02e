package executor

import (
	"errors"
	"time"

	"healer/planner"
	"healer/topology"
)

// EntryKind is what a line of the journal records.
type EntryKind string

// The kinds of entries.
const (
	// EntryBegin: a run begins, with its plan.
	EntryBegin EntryKind = "begin"
	// EntryPlan: the observe step has replaced the plan by this one.
	EntryPlan EntryKind = "plan"
	// EntryIntent: a step is about to be tried.
	EntryIntent EntryKind = "intent"
	// EntryAttempt: a try failed and is repeated.
	EntryAttempt EntryKind = "attempt"
	// EntryStep: a step ended.
	EntryStep EntryKind = "step"
	// EntryEnd: the run ended. A run without it was killed.
	EntryEnd EntryKind = "end"
)

// Entry is one line of the journal.
type Entry struct {
	Event EntryKind `json:"event"`
	// Seq numbers the entries of a run, starting with 1. It is 0 in entries written by older versions.
	Seq int `json:"seq,omitempty"`
	// At is when it was written, by the clock of this server.
	At       time.Time `json:"at"`
	Run      string    `json:"run"`
	Recovery string    `json:"recovery"`
	Agent    string    `json:"agent"`
	// Node is the lost or returned node. Incarnation identifies the server instance that was lost.
	Node        string `json:"node,omitempty"`
	Incarnation string `json:"incarnation,omitempty"`

	Plan *planner.Plan `json:"plan,omitempty"`
	Step *planner.Step `json:"step,omitempty"`
	// State is a StepState, or in the last entry a State.
	State    string `json:"state,omitempty"`
	Attempts int    `json:"attempts,omitempty"`
	// Duration is in nanoseconds.
	Duration time.Duration    `json:"duration,omitempty"`
	Evidence string           `json:"evidence,omitempty"`
	Figures  map[string]int64 `json:"figures,omitempty"`
	// Conflicts has the counts of all conflicts, and the details of the first 1,000.
	Conflicts *topology.ConflictLog `json:"conflicts,omitempty"`
	Error     string                `json:"error,omitempty"`
	Hint      string                `json:"hint,omitempty"`
	Replan    bool                  `json:"replan,omitempty"`
}

// Recorder keeps a record of each run of a plan, to be shown later. The executor never reads it.
type Recorder interface {
	// Record appends the entries as one group. It does not wait for a disk or a
	// network, but the entries survive the end of the process.
	Record(entries ...Entry) error
}

// Recorders records to each of several Recorders.
type Recorders []Recorder

// Record implements Recorder.
func (rs Recorders) Record(entries ...Entry) error {
	var errs []error
	for _, r := range rs {
		errs = append(errs, r.Record(entries...))
	}
	return errors.Join(errs...)
}

// note records an entry. The run goes on if that fails.
func (r *run) note(e Entry) {
	if !r.alive() {
		return
	}
	// Hold the lock while recording, so that entries are written in the order of their numbers.
	r.noteMu.Lock()
	defer r.noteMu.Unlock()
	r.seq++
	e.Seq, e.At, e.Run, e.Recovery, e.Agent = r.seq, r.cfg.Now().UTC(), r.id, r.initial.ID, r.cfg.Agent
	e.Node, e.Incarnation = r.initial.Node, r.initial.Incarnation
	if err := r.cfg.Journal.Record(e); err != nil {
		r.log.Error("cannot save or share an entry of the recovery history; the recovery goes on", "err", err)
	}
}

func stepEntry(o StepOutcome) Entry {
	return Entry{
		Event: EntryStep, Step: &o.Step, State: string(o.State), Attempts: o.Attempts, Duration: o.Duration,
		Evidence: clip(o.Evidence), Figures: o.Figures, Conflicts: o.Conflicts, Error: text(o.Err), Hint: hintOf(o.Err),
	}
}

func endEntry(o Outcome) Entry {
	return Entry{
		Event: EntryEnd, State: string(o.State), Duration: o.Duration,
		Error: text(o.Err), Hint: hintOf(o.Err), Replan: o.Replan,
	}
}
