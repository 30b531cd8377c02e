package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/command/cli"
	"healer/internal/command/reach"
	"healer/internal/command/sidebyside"
	"healer/internal/health/flow"
	"healer/internal/workflow/linkheal"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// LinkCommand is `healer link`, with more commands than its own.
func LinkCommand(check config.DSNCheck, more ...*cobra.Command) *cobra.Command {
	cmd := cli.Parent("link", "Heal replication that has stopped between live nodes", cli.NoArgs)
	cmd.AddCommand(healCommand(check))
	cmd.AddCommand(more...)
	return cmd
}

// linkOrder is the options of `healer link heal`.
type linkOrder struct {
	order
	keep       string
	showValues bool
}

// linksHealed is the JSON result of `healer link heal`.
type linksHealed struct {
	Plans []*ran `json:"plans"`
	// Left are the stopped links for which Healer has no plan.
	Left topology.Flows `json:"left"`
	// Duplicates are those that rows may reference: in a dry run all, else those that are left.
	Duplicates []foreseen `json:"duplicates,omitempty"`
	// Values has the columns in which the rows of duplicates differ, if they were asked for.
	Values []sidebyside.Comparison `json:"values,omitempty"`
}

func healCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "heal",
		Short: "Restart stopped replication, and answer questions about duplicates",
		Long: strings.TrimSpace(`
Find the links that deliver nothing although both nodes are up, and heal them as agents do
with links.heal: auto. The command needs no agent, and ignores the mode and pauses.

Of two rows with the same key or unique value, the later one is kept and the other is saved
for healer repairs undo. With conflicts.duplicates: merge, two rows that represent the same
thing are combined. If other rows reference the row that would be removed, the command stops
and names both duplicates. Then correct the rows, or say with --keep whose rows to keep; the
references are changed to point to those.

If an agent is working on the same links, the command waits for up to two minutes. If the
command is killed, an agent or its next run continues the work.

Exits 0 when the links are healed or none is stopped, and 1 when one stays stopped or a
question stays open.`),
		Example: "  healer link heal --dry-run --show-values\n  healer link heal --keep n1 --table users --yes",
		Args:    cli.NoArgs,
	}
	f := flagsOf(cmd, check)
	o := linkOrder{}
	fs := cmd.Flags()
	fs.StringVar(&o.keep, "keep", "", "of two rows with one key or unique value, keep the one that this `NODE` has")
	tables := fs.StringArray("table", nil, "apply --keep only to this `TABLE`; can be repeated")
	fs.BoolVar(&o.dryRun, "dry-run", false, "show the plans, and do nothing")
	fs.BoolVar(&o.showValues, sidebyside.Flag, false, "with --dry-run: "+sidebyside.Usage)
	fs.BoolVar(&o.yes, "yes", false, "do not ask for the name of the cluster")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if len(*tables) > 0 && !fs.Changed("keep") {
			return cli.Usage(cmd, errors.New("--table requires --keep"))
		}
		if o.showValues && !o.dryRun {
			return cli.Usage(cmd, errors.New("--show-values requires --dry-run"))
		}
		for _, name := range *tables {
			o.keepIn = append(o.keepIn, tableNamed(name))
		}
		known := func(m *cluster) error {
			if !fs.Changed("keep") {
				return nil
			}
			return m.known("keep", o.keep)
		}
		return f.run(cmd, known, func(m *cluster) error { return m.healLinks(cmd, f, o) })
	}
	return cmd
}

// otherRunWithin is how long the command waits for its turn. Agents try again and again while a link waits for a choice.
const otherRunWithin = 2 * time.Minute

// healLinks plans, asks for confirmation, and runs the plans. After one has given way to another session, it plans
// again: that session may have healed the links, or failed to.
func (m *cluster) healLinks(cmd *cobra.Command, f *flags, o linkOrder) error {
	ctx := cmd.Context()
	var done []*ran
	var giveUp time.Time
	for {
		all, err := m.planLinks(ctx, o)
		if err != nil {
			return err
		}
		if err := m.runLinks(cmd, o, all); err != nil {
			return err
		}
		at := slices.IndexFunc(all.Plans, (*ran).yielded)
		if at >= 0 && giveUp.IsZero() {
			giveUp, o.yes = time.Now().Add(otherRunWithin), true
			why, _ := topology.Explained(all.Plans[at].err)
			fmt.Fprintln(cmd.ErrOrStderr(), "waiting:", why)
		}
		if at >= 0 && time.Now().Before(giveUp) && postgres.Pause(ctx, look) == nil {
			done = append(done, slices.DeleteFunc(all.Plans, func(d *ran) bool { return d.Outcome == nil || d.verdict(ctx) != nil })...)
			continue
		}
		all.Plans = slices.Insert(all.Plans, 0, done...)
		unlisted := m.listLeft(ctx, o, all)
		if err := cli.Show(cmd.OutOrStdout(), f.output, all, all.table); err != nil {
			return err
		}
		return errors.Join(all.verdict(ctx), unlisted)
	}
}

// runLinks asks for confirmation, and runs the plans that are due one after the other.
func (m *cluster) runLinks(cmd *cobra.Command, o linkOrder, all *linksHealed) error {
	due := slices.DeleteFunc(slices.Clone(all.Plans), func(d *ran) bool { return o.dryRun || d.Refusal != nil || d.Empty() })
	if len(due) > 0 && !o.yes {
		means := "This changes rows in cluster " + m.Config.Cluster + "."
		if err := cli.Confirm(cmd, m.Config.Cluster, means, all.table); err != nil {
			return err
		}
	}
	for _, d := range due {
		left, err := m.healLink(cmd.Context(), o.order, d, cmd.ErrOrStderr())
		if err != nil {
			return err
		}
		all.Left = append(all.Left, left...)
	}
	return nil
}

// planLinks finds the stopped links, and plans for them.
func (m *cluster) planLinks(ctx context.Context, o linkOrder) (*linksHealed, error) {
	obs, flows, err := m.stoppedLinks(ctx)
	if err != nil {
		return nil, err
	}
	lost := []string{}
	for _, n := range obs.Nodes {
		if !n.Reachable {
			lost = append(lost, n.Name)
		}
	}
	all := &linksHealed{Plans: []*ran{}, Left: append(topology.Flows{}, flows...)}
	for _, t := range planner.LinkTriggers(flows, obs, lost) {
		t.Asked.Keep = o.keep
		p, refusal := planner.Make(t, obs, m.policy(o.order))
		all.Plans = append(all.Plans, &ran{planned: planned{p, lost, refusal}, DryRun: o.dryRun, t: t, obs: obs})
		all.Left = slices.DeleteFunc(all.Left, func(f topology.Flow) bool {
			_, planned := t.Links.Of(f.Provider, f.Subscriber)
			return planned
		})
	}
	if err := m.planDuplicates(ctx, o, all, obs, lost); err != nil {
		return nil, err
	}
	if o.showValues {
		all.Values, err = m.valuesOf(ctx, o, all)
		if err != nil {
			return nil, err
		}
	}
	return all, m.planRelay(ctx, o, all, planner.World{Observation: obs, Flows: flows})
}

// stoppedLinks reads the mesh, and finds out which links deliver nothing.
func (m *cluster) stoppedLinks(ctx context.Context) (topology.Observation, topology.Flows, error) {
	if err := m.recallProviders(ctx); err != nil {
		return topology.Observation{}, nil, err
	}
	m.Engine.PresumeHalted(m.Observe(ctx, nil))
	find := linkheal.NewFinder(m.Engine, m.Servers, slog.New(slog.DiscardHandler))
	obs, flows, err := flow.Survey(ctx, flow.Options{Mesh: m.Engine, Blocker: find.Blocker, Outdated: find.Outdated})
	return obs, flows.Stopped(), err
}

// recallProviders opens the cluster again with what the agents remember: a worker that fails at once does not
// show which node it reads from.
func (m *cluster) recallProviders(ctx context.Context) error {
	known := reach.Known{Providers: map[string]string{}}
	for _, s := range reach.Answering(ctx, m.Config) {
		maps.Copy(known.Providers, s.Providers)
	}
	again, err := reach.Open(m.Config, known)
	if err == nil {
		m.Close()
		*m.Cluster = *again
	}
	return err
}

func (l *linksHealed) table(w io.Writer) {
	for _, d := range l.Plans {
		d.table(w)
	}
	for _, f := range l.Duplicates {
		fmt.Fprintln(w, f)
	}
	sidebyside.Write(w, l.Values)
	if len(l.Plans)+len(l.Left)+len(l.Duplicates) == 0 {
		fmt.Fprintln(w, "no link is stopped")
	}
}

// verdict is the error for the exit code.
func (l *linksHealed) verdict(ctx context.Context) error {
	errs := []error{unanswered(l.Duplicates)}
	for _, d := range l.Plans {
		errs = append(errs, d.verdict(ctx))
	}
	for _, f := range l.Left {
		errs = append(errs, codes.New(string(f.Cause.Kind)).Remedy(f.Cause.Remedy).
			Errorf("replication from %s to %s is still stopped: %s", f.Provider, f.Subscriber, f.Cause.Detail))
	}
	return errors.Join(errs...)
}
