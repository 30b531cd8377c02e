package nodes

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"healer/internal/codes"
	"healer/internal/subtables"
	"healer/internal/workflow"
	"healer/internal/workflow/member"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// fillOptions are the flags of the commands that fill a server: rebuild and add.
type fillOptions struct {
	node        string
	yes, dryRun bool
	catchUp     time.Duration
	asked       planner.Request
	fill        member.FillOptions
}

const connectionUsage = "how the others connect to a node: `NODE=CONNINFO`; default as they do already, or the DSN of the file"

func fillFlags(cmd *cobra.Command) *fillOptions {
	o, f := copyFlags(cmd), cmd.Flags()
	f.StringVar(&o.asked.From, "from", "", "copy from this node; default: the first that reads from all others")
	f.BoolVar(&o.fill.Prepared, "schema-prepared", false, "the schema is there: run no pg_dump")
	return o
}

// copyFlags are those of the fillFlags that a restore has too.
func copyFlags(cmd *cobra.Command) *fillOptions {
	o, f := &fillOptions{}, cmd.Flags()
	f.BoolVar(&o.yes, "yes", false, "do not ask for confirmation")
	f.BoolVar(&o.dryRun, "dry-run", false, "show what would be done, and do nothing")
	f.StringVar(&o.fill.Bin, "pg-bin", "", "look for pg_dump in this `DIR`; default PATH")
	f.IntVar(&o.fill.Jobs, "jobs", 2, "how many tables to copy at once")
	f.DurationVar(&o.fill.Pause, "pause-limit", 10*time.Second, "how long the source may apply nothing for the snapshot")
	f.DurationVar(&o.catchUp, "catch-up-limit", time.Hour, "how long replication may take to catch up")
	f.StringToStringVar(&o.fill.Connections, "connection", nil, connectionUsage)
	return o
}

func (o *fillOptions) check() error {
	if o.fill.Jobs < 1 || o.fill.Pause < time.Millisecond || o.catchUp < time.Second {
		return errors.New("--jobs must be at least 1, --pause-limit at least 1ms, and --catch-up-limit at least 1s")
	}
	return nil
}

// planFill plans, and checks all that can be checked without a change.
func (m *observed) planFill(cmd *cobra.Command, kind planner.Kind, o *fillOptions) (job workflow.Job, found member.Report, err error) {
	for _, n := range m.others(o.node) {
		if n.Engine != "" {
			remedy := subtables.ByHand(n, o.node)
			if kind == planner.Add {
				return job, found, engine.Unsupported(n.Engine, "get a new node from Healer", remedy+"; then add it to the configuration file")
			}
			return job, found, engine.Unsupported(n.Engine, "have a node rebuilt by Healer", "healer node drop "+o.node+" --dry-run; then "+remedy)
		}
	}
	t := m.trigger(kind, o.node, o.asked)
	p, refusal, err := m.plan(cmd.Context(), t)
	if err != nil {
		return job, found, err
	}
	if refusal != nil && refusal.Reason == planner.NodeNotReady {
		if unready := m.assumeReady(); unready != nil {
			_, _, err = m.planFill(cmd, kind, o)
			return job, found, member.Obstacles(unready, err)
		}
	}
	if refusal != nil {
		return job, found, member.Refused(refusal)
	}
	job = m.job(t, p, member.Choices{CatchUp: o.catchUp, Fill: o.fill}, cmd.ErrOrStderr())
	if !p.Empty() {
		found, err = workflow.Inspect(cmd.Context(), m.Env(sourceName), job, false)
	}
	return job, found, err
}

// assumeReady takes the blocking findings out of the observation and returns them, so that the obstacles behind them can be found.
func (m *observed) assumeReady() (unready error) {
	for i, n := range m.seen.Nodes {
		for _, f := range n.Findings {
			if f.Blocking {
				unready = member.Obstacles(unready, codes.New(string(planner.NodeNotReady)).
					Remedyf("on %s: %s", n.Name, f.Remedy).
					Errorf("%s cannot take part in replication: %s (%s)", n.Name, f.Detail, f.Code))
			}
		}
		m.seen.Nodes[i].Findings = slices.DeleteFunc(n.Findings, func(f topology.Finding) bool { return f.Blocking })
	}
	return unready
}

// fill runs the plan. Whoever has skipped the question, which has the notes, sees them now.
func (m *observed) fill(cmd *cobra.Command, job workflow.Job, found member.Report, asked bool) (*rebuilt, error) {
	if !asked {
		for _, n := range found.Notes {
			fmt.Fprintln(cmd.ErrOrStderr(), "note: "+n)
		}
	}
	report, event, err := m.carryOut(cmd.Context(), job, cmd.ErrOrStderr())
	r := rebuiltOf(job, report)
	r.Verified, r.Event = err == nil, event
	return r, err
}
