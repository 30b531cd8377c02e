package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/data/compare/lineage"
	"healer/internal/workflow"
	"healer/internal/workflow/member"
	"healer/planner"
)

func readmitCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use: "readmit NAME", Short: "Bring back a node that has lost transactions or slots",
		Long: strings.TrimSpace(`
Bring back a node that has returned, but that the agents do not let rejoin.

If the node has lost transactions or slots, as after the promotion of a standby or a restore
from a backup (timeline_forked, behind_watermark, rejoin_slot_missing, rejoin_slot_lost,
slot_recreated), the command reconciles its rows with the others' while writes continue. The
node gets what it lacks, and the others get what it has written since. Where both sides have
written a row, the later write wins, and the other version is saved in the file named by
--replaced-rows. Then replication resumes in both directions. If the command is killed, run
it again. It stops before writing anything if there is no evidence of which version of a row
is right (see --prefer), or if the result would break a foreign key or a unique constraint
(see --keep).

If Healer cannot prove that this is the server that was lost (identity_unknown), you can
confirm it. The command shows the evidence and the risk, and asks you to type the node's
name. The agents then let it rejoin as usual.

With --force it also reconciles a node that looks intact, or whose recovery is not verified.
It always refuses a different server, and a node with a gap that is being replayed.

Exits 0 when done or not needed, 1 when refused or failed, 64 on wrong usage.`),
		Example: "  healer node readmit n3 --config healer.yaml --dry-run\n  healer node readmit n3 --config healer.yaml --yes",
		Args:    oneNode(),
	}
	c := commonFlags(cmd, check)
	yes := cmd.Flags().Bool("yes", false, "do not ask for confirmation")
	dryRun := cmd.Flags().Bool("dry-run", false, "show the evidence and what would be done, and change nothing")
	catchUp := cmd.Flags().Duration("catch-up-limit", time.Hour, "how long replication may take to catch up")
	replaced := cmd.Flags().String("replaced-rows", "replaced-rows.jsonl", "the `FILE` that saves the losing versions of rows written on both sides")
	prefer := cmd.Flags().String("prefer", "", "where nothing shows which version of a row is right, take that of this `NODE`")
	keep := cmd.Flags().String("keep", "", "where the two histories do not fit together, keep the rows of this `NODE`'s side")
	force := cmd.Flags().Bool("force", false, "reconcile the rows although the node looks intact, or its recovery is not verified")
	connections := cmd.Flags().StringToString("connection", nil, connectionUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *catchUp < time.Second {
			return cli.Usage(cmd, errors.New("--catch-up-limit must be at least 1s"))
		}
		return c.readmit(cmd, args[0], readmitOptions{
			dryRun: *dryRun, yes: *yes, force: *force, catchUp: *catchUp, connections: *connections,
			merge: member.ReconcileOptions{Replaced: *replaced, Prefer: *prefer, Keep: *keep, FullScan: *force},
		})
	}
	return cmd
}

// readmitOptions are the flags.
type readmitOptions struct {
	dryRun, yes, force bool
	catchUp            time.Duration
	merge              member.ReconcileOptions
	connections        map[string]string
}

func (c *common) readmit(cmd *cobra.Command, node string, o readmitOptions) error {
	ctx := cmd.Context()
	m, err := c.open(cmd)
	if err != nil {
		return err
	}
	defer m.Close()
	for flag, name := range map[string]string{"prefer": o.merge.Prefer, "keep": o.merge.Keep} {
		if _, known := m.Config.Node(name); !known && (name != "" || flag == "keep" && cmd.Flags().Changed(flag)) {
			return cli.Usage(cmd, fmt.Errorf("--%s %s: no such node; the configured nodes are %s", flag, cmp.Or(name, `""`), strings.Join(m.Config.Names(), ", ")))
		}
	}
	takenBack, err := m.awaitTurn(cmd, node, o.catchUp, o.dryRun)
	if err != nil {
		return err
	}
	r := &readmitted{Recognition: member.Unexamined(m.seen, node), DryRun: o.dryRun, agents: len(m.agents) > 0}
	if takenBack && !o.force {
		r.Readmitted, r.Joined = true, true
		return c.show(cmd, r)
	}
	t := m.trigger(planner.Readmit, node, planner.Request{Force: o.force})
	p, refusal, err := m.planReadmit(ctx, &t)
	if err != nil {
		return err
	}
	switch {
	case refusal != nil && (refusal.Reason != planner.IdentityUnknown || refusal.Wait):
		return member.Refused(refusal)
	case p.Empty():
		r.Needless = refusal == nil
		err = m.confirmIdentity(cmd, r, o)
	default:
		err = m.reunite(cmd, m.job(t, p, member.Choices{CatchUp: o.catchUp, Reconcile: o.merge, Fill: member.FillOptions{Connections: o.connections}}, cmd.ErrOrStderr()), r, o)
	}
	if err != nil {
		return err
	}
	return c.show(cmd, r)
}

// confirmIdentity lets the operator say that the node is the server that was lost, if no fence names one.
func (m *observed) confirmIdentity(cmd *cobra.Command, r *readmitted, o readmitOptions) error {
	if err := r.Examine(cmd.Context(), m.Config, m.Engine, m.seen); err != nil {
		return err
	}
	if o.dryRun || len(r.FencedOff) == 0 || r.Needless && !o.yes {
		return nil
	}
	if !o.yes {
		if err := m.confirm(cmd, r.Node, "Healer will trust that this is the same server, and will not check it later.", r.write); err != nil {
			return err
		}
	}
	r.Readmitted = true
	return r.Confirm(cmd.Context(), m.Engine)
}

// reunite rehearses or runs the plan that merges the rows.
func (m *observed) reunite(cmd *cobra.Command, job workflow.Job, r *readmitted, o readmitOptions) error {
	ctx := cmd.Context()
	report, err := workflow.Inspect(ctx, m.Env(sourceName), job, o.dryRun)
	r.Reunited = reunitedOf(job.Plan, report)
	if err != nil || o.dryRun {
		return err
	}
	if !o.yes {
		if err := m.confirm(cmd, r.Node, "This cannot be undone.", r.write); err != nil {
			return err
		}
	}
	report, event, err := m.carryOut(ctx, job, cmd.ErrOrStderr())
	r.Reunited = reunitedOf(job.Plan, report)
	if err != nil {
		r.Reunited.findings(cmd.ErrOrStderr(), r.Node)
		return err
	}
	r.Readmitted, r.Reunited.back = true, true
	r.Reunited.Verified, r.Reunited.Event = len(r.Reunited.Left) == 0, event
	return nil
}

// planReadmit checks the node for lost transactions if nothing else calls for a merge, and adds that to the trigger.
func (m *observed) planReadmit(ctx context.Context, t *planner.Trigger) (planner.Plan, *planner.Refusal, error) {
	p, refusal, err := m.plan(ctx, *t)
	check, needed := planner.CheckOf(t.Node, m.seen, t.Memory)
	if err != nil || !needed || !p.Empty() || refusal != nil && refusal.Reason != planner.IdentityUnknown {
		return p, refusal, err
	}
	t.Memory.Proof, err = (lineage.Mesh{Engine: m.Engine, Servers: m.Servers}).Prove(ctx, check, nil)
	if err != nil {
		return p, nil, err
	}
	return m.plan(ctx, *t)
}
