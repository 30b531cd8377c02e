package executor

import (
	"errors"

	"healer/events"
	"healer/planner"
)

// FigureSuperseded counts the rows that both sides of a readmission had written, and of which a step has kept only
// one version.
const FigureSuperseded = "rows_superseded"

// NewOnce makes an executor that tries each step once, for a readmission, a rebuild or a drop. Their steps build
// on the snapshots and sessions of earlier ones, so after a failure only a new run helps. They take as long as the
// tables are large, and have no deadlines but those of cfg. No Replanner is needed.
func NewOnce(cfg Config) (*Executor, error) {
	if cfg.Agent == "" || cfg.Publisher == nil {
		return nil, errors.New("executor: agent and publisher must be given")
	}
	return &Executor{cfg: cfg.complete(), oneTry: true}, nil
}

// announceSuperseded publishes repair.superseded right after a step, even one that has failed: a later run finds
// these rows equal.
func (r *run) announceSuperseded(o StepOutcome) {
	if rows := o.Figures[FigureSuperseded]; rows > 0 {
		r.publish(events.RepairSuperseded, events.Superseded{Node: r.head.Node, Rows: rows, Report: clip(o.Evidence), Run: r.id}, r.id, o.Step.ID)
	}
}

func (r *run) announceDropped(p planner.Plan) {
	r.publish(events.NodeDropped, events.Dropped{Node: p.Node, Survivors: p.Survivors, Forced: p.Unverified != "", Lost: p.Forfeits, Unsent: p.Unsent})
}
