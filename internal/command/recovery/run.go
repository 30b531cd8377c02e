package recovery

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/api"
	"healer/config"
	"healer/control"
	"healer/events"
	"healer/executor"
	"healer/internal/codes"
	"healer/internal/command/cli"
	"healer/internal/command/meter"
	"healer/internal/command/reach"
	"healer/internal/workflow"
	"healer/internal/workflow/member"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// exitIncomplete is the exit code of a recovery that has left out a live node, or rows that may still differ.
const exitIncomplete = 2

// order is the options of `healer recovery run`.
type order struct {
	failed            string
	part              planner.Part
	rows              bool
	dryRun, yes, wait bool
	incarnation       string
	// keepIn are the tables of healer link heal --table.
	keepIn []topology.TableName
}

func runCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "run --failed NODE",
		Short: "Run the recovery of a lost node by hand",
		Long: strings.TrimSpace(`
Recover from the loss of a node: fence it, replay its transactions on the nodes that lack
them from a node that has them, and compare the rows. The command needs no agent. It runs
the same plan under the same locks as agents do, and stops if an agent is already running
that plan.

The lost node must not answer. Other nodes that do not answer count as lost too, and are
healed when they are back. More than half of the nodes must answer.

--source and --target limit the replay to one source and one laggard. All surviving nodes
still fence the lost node, until it returns and the agents let it rejoin.

--rows is for a gap whose WAL no slot retains any more. All tables are compared in full, and
the laggard gets the rows from a node that has them. This copies rows, not transactions, and
the gap counts as closed only when all rows are equal. It is the default with
recovery.fallback: rows.

If the command is killed, an agent or its next run continues the work.

Exits 0 when done or when there was nothing to do, 1 when it was refused, failed, or left
the work to an agent, and 2 when it is done but left out a node that is up, or some of its rows. That node is
named with the reason, and its rows may differ. Nodes that --target leaves out do not change
the exit code.`),
		Example: "  healer recovery run --config healer.yaml --failed n1 --dry-run\n  healer recovery run --config healer.yaml --failed n1 --source n2 --target n3 --yes",
		Args:    cli.NoArgs,
	}
	f := flagsOf(cmd, check)
	o := order{}
	fs := cmd.Flags()
	fs.StringVar(&o.failed, "failed", "", "the lost `NODE`")
	fs.StringVar(&o.part.Source, "source", "", "replay from this `NODE` only")
	fs.StringVar(&o.part.Target, "target", "", "heal this `NODE` only")
	fs.BoolVar(&o.rows, "rows", false, "if no slot has the transactions any more, copy rows instead")
	fs.BoolVar(&o.dryRun, "dry-run", false, "show the plan, and do nothing")
	fs.BoolVar(&o.yes, "yes", false, "do not ask for the name of the lost node")
	fs.BoolVar(&o.wait, "wait", false, "try again when another recovery of the node, or a passing cause, is over")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return f.run(cmd, o.check, func(m *cluster) error { return m.recover(cmd, f, o) })
	}
	return cmd
}

// check validates what it can without a server.
func (o order) check(m *cluster) error {
	if err := m.known("failed", o.failed); err != nil {
		return err
	}
	for _, p := range []struct{ flag, node string }{{"source", o.part.Source}, {"target", o.part.Target}} {
		switch {
		case p.node == "":
		case p.node == o.failed:
			return fmt.Errorf("--%s %s: that is the lost node; name a surviving node", p.flag, p.node)
		default:
			if err := m.known(p.flag, p.node); err != nil {
				return err
			}
		}
	}
	if o.part.Source != "" && o.part.Source == o.part.Target {
		return fmt.Errorf("--source and --target are both %s: name two different nodes", o.part.Source)
	}
	return nil
}

// recover plans, asks for confirmation, and runs the plan; with --wait repeatedly.
func (m *cluster) recover(cmd *cobra.Command, f *flags, o order) error {
	ctx := cmd.Context()
	if err := reach.CanAsk(m.Config); err != nil {
		return err
	}
	o.incarnation = "by hand " + time.Now().UTC().Format(time.RFC3339Nano)
	asked := o.yes
	for {
		d, err := m.prepare(ctx, o)
		if err != nil {
			return err
		}
		switch {
		case d.Refusal == nil && !o.dryRun && !d.Empty():
			if !asked {
				means := "The survivors will not replicate from " + o.failed + " until it rejoins."
				if err := cli.Confirm(cmd, o.failed, means, d.explain); err != nil {
					return err
				}
				asked = true
			}
			if err := m.carryOut(ctx, o, d, cmd.ErrOrStderr()); err != nil {
				return err
			}
		case d.Refusal != nil && d.Refusal.Wait && o.wait && !o.dryRun:
			d.again = true
		}
		if d.again && o.wait && postgres.Pause(ctx, look) == nil {
			continue
		}
		if err := cli.Show(cmd.OutOrStdout(), f.output, d, d.table); err != nil {
			return err
		}
		return d.verdict(ctx)
	}
}

// prepare observes and plans.
func (m *cluster) prepare(ctx context.Context, o order) (*ran, error) {
	obs := m.observe(ctx)
	t := m.trigger(ctx, obs, o.failed)
	t.Incarnation = o.incarnation
	if n, _ := obs.Node(o.failed); n.Reachable {
		t.Lost = t.Lost[1:] // the planner decides whether there is still something to finish
	}
	p, refusal, err := workflow.Plan(ctx, m.Engine, t, obs, m.policy(o))
	if postgres.Is(err, "no_subscription") { // only the agents know its provider, until their fence names it
		refusal = &planner.Refusal{
			Reason: planner.ProviderUnknown, Why: err.Error(), Wait: true,
			Remedy: "wait until the agents have fenced " + o.failed + ", or give it the dsn that the subscription has",
		}
		return &ran{planned: planned{p, t.Lost, refusal}, DryRun: o.dryRun, t: t, obs: obs}, nil
	}
	if err != nil {
		return nil, err
	}
	if refusal != nil && refusal.Reason == planner.ProviderUnknown {
		// Agents remember what the lost node answered while it was up.
		refusal.Remedy = "start an agent that was running while " + o.failed + " was up, or set the dsn of " + o.failed + " in the configuration file to the address in the subscription's connection string"
	}
	if refusal == nil {
		refusal = m.agentsSay(ctx, o.failed)
	}
	d := &ran{planned: planned{p, t.Lost, refusal}, DryRun: o.dryRun, t: t, obs: obs}
	if refusal == nil && o.dryRun {
		env := m.Env(sourceName)
		env.Lost = func() []string { return t.Lost }
		d.Refusal, err = workflow.Rehearse(ctx, env, m.job(o, d))
		if err != nil {
			return nil, err
		}
	}
	return d, nil
}

// policy allows everything, because the user has approved it by running the command.
func (m *cluster) policy(o order) planner.Policy {
	p := member.Allowed(m.Config)
	p.Only = o.part
	p.Rows = o.rows || m.Config.Recovery.Fallback == config.CarryRows
	return p
}

// agentsSay returns a refusal if running agents would work against this recovery.
func (m *cluster) agentsSay(ctx context.Context, failed string) *planner.Refusal {
	agents := reach.Answering(ctx, m.Config)
	for _, n := range m.Config.Nodes {
		s, ok := agents[n.Name]
		if !ok || n.Name == failed {
			continue
		}
		for _, e := range s.Control {
			if e.Kind == control.Cancellation && control.PlanOf(e.Subject).Node == failed {
				return &planner.Refusal{
					Reason: planner.WasCancelled, Why: "an operator has cancelled the recovery of " + failed + ", and the agents are stopping it",
					Remedy: "healer recovery ack --failed " + failed,
				}
			}
		}
		for _, other := range s.Nodes {
			if other.Name == failed && other.Life == api.LifeUp && other.Reachable {
				return &planner.Refusal{
					Reason: planner.NodeAlive, Node: failed, Wait: true, Remedy: "healer status",
					Why: fmt.Sprintf("%s cannot be reached from this host, but the agent of %s can reach it, so the agents would rejoin it at once", failed, n.Name),
				}
			}
		}
	}
	return nil
}

// carryOut runs the plan, and meanwhile reports the locks that it waits for.
func (m *cluster) carryOut(ctx context.Context, o order, d *ran, say io.Writer) error {
	guard, err := watch(ctx, m.Config, d.Lost)
	if err != nil {
		return err
	}
	defer guard.close()
	bus, mute := reach.OpenBus(ctx, m.Config, sourceName, o.failed)
	pace := m.pace(d, executor.Publishing{Local: noJournal{}, Publisher: bus, Cluster: m.Config.Cluster})
	show := meter.Start(say, pace.line)
	defer show.Stop()

	env, job := m.Env(sourceName), m.job(o, d)
	env.Publisher, env.Journal, env.Lost = bus, pace, func() []string { return guard.lost(m.Config.Names()) }
	job.Blocked = sayBlocked(show)
	out, err := d.runJob(ctx, env, job)
	if bus != nil {
		mute = bus.Finish(ctx)
	}
	if err != nil {
		return err
	}
	d.Outcome.Events = "published"
	if mute != nil {
		d.Outcome.Events = "not published: " + mute.Error()
	}
	if out.Unclean != nil {
		d.Outcome.Events += fmt.Sprintf("; a session did not end cleanly: %v", out.Unclean)
	}
	return nil
}

// sayBlocked reports what the run waits for, once for each server.
func sayBlocked(say io.Writer) func(*planner.Refusal) {
	said := ""
	return func(r *planner.Refusal) {
		if r != nil && r.Node != said {
			said = r.Node
			fmt.Fprintf(say, "waiting: %s\n  %s\n", r.Why, r.Remedy)
		}
	}
}

// verdict is the error for the exit code.
func (d *ran) verdict(ctx context.Context) error {
	switch {
	case d.Refusal != nil:
		return codes.New(string(d.Refusal.Reason)).Remedy(d.Refusal.Remedy).Wrap(d.Refusal)
	case d.Outcome != nil && d.Outcome.State == executor.Incomplete && slices.ContainsFunc(d.Outcome.Steps, leftRows):
		return &cli.Exit{Code: exitIncomplete, Err: d.err}
	case d.Outcome == nil || d.Outcome.State == executor.Incomplete:
		return d.omitted()
	case d.Outcome.State == executor.Verified || d.Outcome.State == executor.Healed || d.Outcome.State == executor.Nothing:
		return nil
	case ctx.Err() != nil:
		return codes.New("interrupted").
			Errorf("interrupted: the transactions replayed so far are kept, and the next run continues from there")
	case d.Outcome.State == executor.Yielded:
		return codes.New("yielded").Conflict().
			Errorf("this run has stopped, and left the work to a later or concurrent one: %w", d.err)
	case d.again:
		return codes.New("failed").Wrap(d.err)
	}
	return d.err
}

// leftRows reports whether a step has left rows to a later comparison.
func leftRows(s stepped) bool { return s.Figures["unrepaired"] > 0 }

// omitted is the error if a recovery has left out a node, except one that the operator has left
// out.
func (d *ran) omitted() error {
	left := slices.DeleteFunc(slices.Clone(d.LeftOut), func(l events.LeftOut) bool { return l.Reason == string(planner.NotAsked) })
	if err := executor.Unverified(left); err != nil && !d.DryRun {
		return &cli.Exit{Code: exitIncomplete, Err: err}
	}
	return nil
}
