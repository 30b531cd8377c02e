package executor

import (
	"errors"

	"healer/events"
	"healer/planner"
)

// FigureSuperseded counts the rows that both sides of a readmission had written, and for which a step kept only one version.
const FigureSuperseded = "rows_superseded"

// NewOnce makes an executor that tries each step only once, for a readmission, a rebuild or a drop. Their steps depend on the
// snapshots and sessions of earlier steps, so only a new run helps after a failure. Their duration depends on the size of the
// tables, so they have no deadlines except those in cfg. No Replanner is needed.
func NewOnce(cfg Config) (*Executor, error) {
	if cfg.Agent == "" || cfg.Publisher == nil {
		return nil, errors.New("bug in the calling Go program: executor.NewOnce needs Config.Agent and Config.Publisher")
	}
	return &Executor{cfg: cfg.complete(), oneTry: true}, nil
}

// announceSuperseded publishes repair.superseded right after a step, even a failed one, because a later run would find these
// rows equal and could not report them.
func (r *run) announceSuperseded(o StepOutcome) {
	if rows := o.Figures[FigureSuperseded]; rows > 0 {
		r.publish(events.RepairSuperseded, events.Superseded{Node: r.initial.Node, Rows: rows, Report: clip(o.Evidence), Run: r.id}, r.id, o.Step.ID)
	}
}

func (r *run) announceDropped(p planner.Plan) {
	r.publish(events.NodeDropped, events.Dropped{Node: p.Node, Survivors: p.Survivors, Forced: p.Unverified != "", Lost: p.Forfeits, Unsent: p.Unsent})
}
