package recovery

import (
	"context"
	"errors"
	"os"

	"healer/executor"
	"healer/internal/sql/keyset"
	"healer/internal/workflow"
	"healer/planner"
)

// sourceName is the source of the command's events, and its name in the journal.
const sourceName = "healer-recovery"

// job is the plan of d, as the user has approved it.
func (m *cluster) job(o order, d *ran) workflow.Job {
	return workflow.Job{Plan: d.Plan, Trigger: d.t, Observation: d.obs, Schema: d.schema, KeepIn: o.keepIn, Policy: func() planner.Policy { return m.policy(o) }}
}

// runJob runs a plan with a directory for the keys of large gaps, and records the result in d.
func (d *ran) runJob(ctx context.Context, env workflow.Env, job workflow.Job) (out workflow.Outcome, err error) {
	env.SpillDir, err = os.MkdirTemp("", sourceName+"-")
	if err != nil {
		return out, err
	}
	out = workflow.Run(ctx, env, job)
	out.Unclean = errors.Join(out.Unclean, keyset.RemoveSpilled(env.SpillDir), os.RemoveAll(env.SpillDir))
	d.take(out.Outcome)
	d.Outcome.Saved = out.Saved
	return out, nil
}

// noJournal keeps no journal here: the agents have it from the event stream.
type noJournal struct{}

func (noJournal) Record(...executor.Entry) error { return nil }
