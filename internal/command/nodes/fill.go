package nodes

import (
	"errors"
	"time"

	"github.com/spf13/cobra"

	"healer/internal/workflow/membership"
	"healer/planner"
)

// fillOptions are the flags of the commands that fill a server: rebuild and add.
type fillOptions struct {
	node        string
	yes, dryRun bool
	catchUp     time.Duration
	asked       planner.Request
	fill        membership.FillOptions
}

func fillFlags(cmd *cobra.Command) *fillOptions {
	o, f := &fillOptions{}, cmd.Flags()
	f.BoolVar(&o.yes, "yes", false, "do not ask for confirmation")
	f.StringVar(&o.asked.From, "from", "", "copy from this node; default: the first that reads from all others")
	f.BoolVar(&o.dryRun, "dry-run", false, "show what would be done, and do nothing")
	f.StringVar(&o.fill.Bin, "pg-bin", "", "look for pg_dump in this `DIR`; default PATH")
	f.BoolVar(&o.fill.Prepared, "schema-prepared", false, "the schema is there: run no pg_dump")
	f.IntVar(&o.fill.Jobs, "jobs", 2, "how many tables to copy at once")
	f.DurationVar(&o.fill.Pause, "pause-limit", 10*time.Second, "how long the source may apply nothing for the snapshot")
	f.DurationVar(&o.catchUp, "catch-up-limit", time.Hour, "how long replication may take to catch up")
	f.StringToStringVar(&o.fill.Connections, "connection", nil, "how the others connect to a node: `NODE=CONNINFO`; default as they do already, or the DSN of the file")
	return o
}

func (o *fillOptions) check() error {
	if o.fill.Jobs < 1 || o.fill.Pause < time.Millisecond || o.catchUp < time.Second {
		return errors.New("--jobs must be 1 at least, --pause-limit 1ms, --catch-up-limit 1s")
	}
	return nil
}

// fillRun plans, and checks all that can be checked without a change.
func (m *mesh) fillRun(cmd *cobra.Command, kind planner.Kind, o *fillOptions) (*membership.Run, error) {
	t := m.trigger(kind, o.node, o.asked)
	p, refusal, err := m.plan(cmd.Context(), t)
	if err != nil {
		return nil, err
	}
	if refusal != nil {
		return nil, membership.Refused(refusal)
	}
	run := m.newRun(membership.Options{Trigger: t, Plan: p, CatchUp: o.catchUp, Fill: o.fill}, cmd.ErrOrStderr())
	if p.Empty() {
		return run, nil
	}
	return run, run.Inspect(cmd.Context())
}

func (m *mesh) fill(cmd *cobra.Command, run *membership.Run) (*rebuilt, error) {
	event, err := m.carryOut(cmd.Context(), run, cmd.ErrOrStderr())
	r := rebuiltOf(run)
	r.Verified, r.Event = err == nil, event
	return r, err
}
