package executor

import (
	"slices"
	"time"

	"healer/planner"
	"healer/topology"
)

// Past is one run of a plan, as recorded in the journal.
type Past struct {
	Recovery    string       `json:"recovery"`
	Run         string       `json:"run"`
	Agent       string       `json:"agent"`
	Kind        planner.Kind `json:"kind"`
	Node        string       `json:"node"`
	Incarnation string       `json:"incarnation"`
	// Plan is the last one that the run used.
	Plan    planner.Plan `json:"plan"`
	Started time.Time    `json:"started"`
	// Duration is in nanoseconds; 0 if no end is recorded.
	Duration time.Duration `json:"duration"`
	// State is empty if no end is recorded: the run is in progress, or was killed.
	State  State      `json:"state"`
	Error  string     `json:"error,omitempty"`
	Hint   string     `json:"hint,omitempty"`
	Replan bool       `json:"replan,omitempty"`
	Steps  []PastStep `json:"steps"`
}

// PastStep is how a step ended; its State is StepPending when it was begun and
// no end is known.
type PastStep struct {
	Step     planner.Step     `json:"step"`
	State    StepState        `json:"state"`
	Attempts int              `json:"attempts"`
	Started  time.Time        `json:"started"`
	Duration time.Duration    `json:"duration"`
	Evidence string           `json:"evidence,omitempty"`
	Figures  map[string]int64 `json:"figures,omitempty"`
	// Conflicts is nil when there were none.
	Conflicts *topology.ConflictLog `json:"conflicts,omitempty"`
	Error     string                `json:"error,omitempty"`
	Hint      string                `json:"hint,omitempty"`
	// Tries are the attempts that failed and were repeated.
	Tries []PastTry `json:"tries,omitempty"`
}

// PastTry is an attempt that failed.
type PastTry struct {
	At    time.Time `json:"at"`
	Error string    `json:"error"`
}

// History lists this agent's runs of plans, oldest first. As with Entries, what can be read is returned along with an error for
// what cannot.
func (j *Journal) History() ([]Past, error) {
	entries, err := j.Entries()
	return Replay(entries), err
}

// Replay groups journal entries by the run of a plan that they belong to, oldest first. The entries may be in any order and may
// be repeated. If the first entries of a run are missing, it is reconstructed from the rest.
func Replay(entries []Entry) []Past {
	var order []string
	runs := map[string][]Entry{}
	for _, e := range entries {
		if runs[e.Run] == nil {
			order = append(order, e.Run)
		}
		runs[e.Run] = append(runs[e.Run], e)
	}
	out := make([]Past, 0, len(order))
	for _, id := range order {
		out = append(out, replay(runs[id]))
	}
	slices.SortStableFunc(out, func(a, b Past) int { return a.Started.Compare(b.Started) })
	return out
}

// replay reconstructs one run from its journal entries.
func replay(entries []Entry) Past {
	slices.SortStableFunc(entries, func(a, b Entry) int { return a.Seq - b.Seq })
	entries = slices.CompactFunc(entries, func(a, b Entry) bool { return a.Seq > 0 && a.Seq == b.Seq })
	first := entries[0]
	p := Past{Recovery: first.Recovery, Run: first.Run, Agent: first.Agent, Node: first.Node, Incarnation: first.Incarnation, Started: first.At}
	for _, e := range entries {
		p.add(e)
	}
	return p
}

// add updates what is known of the run from one of its journal entries.
func (p *Past) add(e Entry) {
	if e.Plan != nil {
		p.Plan, p.Kind, p.Node, p.Incarnation = *e.Plan, e.Plan.Kind, e.Plan.Node, e.Plan.Incarnation
	}
	switch e.Event {
	case EntryIntent:
		if s := p.step(e); s != nil {
			*s = PastStep{Step: *e.Step, State: StepPending, Started: e.At}
		}
	case EntryAttempt:
		if s := p.step(e); s != nil {
			s.Attempts, s.Error = e.Attempts, e.Error
			s.Tries = append(s.Tries, PastTry{At: e.At, Error: e.Error})
		}
	case EntryStep:
		if s := p.step(e); s != nil {
			s.State, s.Attempts, s.Duration = StepState(e.State), e.Attempts, e.Duration
			s.Conflicts = e.Conflicts
			s.Evidence, s.Figures, s.Error, s.Hint = e.Evidence, e.Figures, e.Error, e.Hint
		}
	case EntryEnd:
		p.State, p.Duration, p.Error, p.Hint, p.Replan = State(e.State), e.Duration, e.Error, e.Hint, e.Replan
	case EntryBegin, EntryPlan:
	}
}

// step finds the step of an entry, or adds it.
func (p *Past) step(e Entry) *PastStep {
	if e.Step == nil {
		return nil
	}
	for i := range p.Steps {
		if p.Steps[i].Step.ID == e.Step.ID {
			return &p.Steps[i]
		}
	}
	p.Steps = append(p.Steps, PastStep{Step: *e.Step, State: StepPending, Started: e.At})
	return &p.Steps[len(p.Steps)-1]
}
