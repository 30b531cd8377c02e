package uninstall

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/command/cli"
	"healer/internal/command/reach"
	"healer/internal/data/migration/journal"
)

const (
	// agentAnswers is the time limit for answers of agents.
	agentAnswers = 3 * time.Second
	// removeLimit is the time limit of one removal: the server may still hold a slot for a reader
	// whose connection is dead.
	removeLimit = time.Minute
)

// flags are those of the command.
type flags struct {
	output             string
	force, dryRun, yes bool
}

// Command is `healer uninstall`.
func Command(check config.DSNCheck) *cobra.Command {
	var f flags
	cmd := &cobra.Command{
		Use:   "uninstall",
		Short: "Remove what Healer has created on the servers",
		Long: strings.TrimSpace(`
Remove from every server what Healer has created there, and nothing else: its recovery,
clone and history slots, its publications, its marks and origins, its event triggers and
the schema healer_ddl. Subscriptions that Healer has disabled are enabled again, after the
same checks as for a rejoin. Replication continues. With "writers: primary", all servers but
the last primary stay read-only, so that clients keep finding it. Slots and subscriptions
that "healer node rebuild" has created belong to the mesh, and stay. So does all that Healer
has for the server's other databases.

The command refuses while agents are running (they would create everything again), while a
node does not answer or is fenced, and while a recovery is unfinished. --force overrides all
of these except a running recovery. Whatever cannot be removed safely then stays, such as a
disabled subscription, and is listed with the statements to remove it by hand. If the
command is killed, run it again.

The program, the configuration file and the data directories stay on the agents' hosts, and
so does the stream in an external NATS.

Exits 0 when nothing of Healer's is left on the nodes that answer, 1 when it was refused
or failed, 64 on wrong usage.`),
		Example: "  healer uninstall --config healer.yaml --dry-run\n  healer uninstall --config healer.yaml --yes",
		Args:    cli.NoArgs,
	}
	file := cli.ConfigFlag(cmd)
	fs := cmd.Flags()
	cli.OutputFlag(cmd, &f.output)
	fs.BoolVar(&f.force, "force", false, "go on although agents run, nodes do not answer, or something is left to do by hand")
	fs.BoolVar(&f.dryRun, "dry-run", false, "show what would be removed, and change nothing")
	fs.BoolVar(&f.yes, "yes", false, "do not ask for the name of the cluster")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		c, err := cli.LoadConfig(cmd, *file, check)
		if err != nil {
			return err
		}
		return f.run(cmd, c)
	}
	return cmd
}

func (f flags) run(cmd *cobra.Command, c *config.Config) error {
	ctx := cmd.Context()
	if err := reach.CanAsk(c); err != nil && !f.force {
		return err
	}
	r, err := reach.Open(c, reach.Known{})
	if err != nil {
		return err
	}
	defer r.Close()
	m := &observed{Cluster: r, seen: r.Observe(ctx, nil)}
	w := &work{Cluster: c.Cluster, DryRun: f.dryRun, Running: running(ctx, c), Removed: []thing{}}
	no := m.plan(ctx, w, f.force)
	if f.dryRun {
		if err := cli.Show(cmd.OutOrStdout(), f.output, w, w.write); err != nil {
			return err
		}
	}
	if err := f.refused(w, no); err != nil || f.dryRun {
		return err
	}
	if len(w.Removed) > 0 && !f.yes {
		if err := cli.Confirm(cmd, c.Cluster, "Healer will no longer recover this cluster when a node is lost.", w.write); err != nil {
			return err
		}
	}
	if err := m.carryOut(ctx, w.Removed); err != nil {
		return err
	}
	w.Done = true
	return cli.Show(cmd.OutOrStdout(), f.output, w, w.write)
}

// running are the agents that answer, even if it is with a refusal.
func running(ctx context.Context, c *config.Config) []string {
	ctx, cancel := context.WithTimeout(ctx, agentAnswers)
	defer cancel()
	answers, refused := reach.Ask(ctx, c)
	names := slices.AppendSeq(slices.Collect(maps.Keys(answers)), maps.Keys(refused))
	slices.Sort(names)
	return names
}

// refused is the error if something prevents the removal. What --force overrides comes first.
func (f flags) refused(w *work, no error) error {
	switch {
	case f.force:
		return no
	case len(w.Running) > 0:
		return codes.New("agents_run").
			Errorf("nothing was done: agents are still running: %s", strings.Join(w.Running, ", "))
	case len(w.Unread) > 0 && no == nil:
		return codes.New("node_unreachable").On(w.Unread[0]).
			Remedy("start their servers; or use --force to uninstall from the other nodes now, "+
				"and repeat the command when these are back").
			Errorf("nothing was done: these nodes do not answer: %s", strings.Join(w.Unread, ", "))
	default:
		return no
	}
}

// carryOut removes what is listed. What is gone already counts as removed.
func (m *observed) carryOut(ctx context.Context, all []thing) error {
	firstSchema := slices.IndexFunc(all, func(t thing) bool { return t.Kind == kindSchema })
	for i, t := range all {
		if i == firstSchema {
			if err := m.drainJournal(ctx); err != nil {
				return err
			}
		}
		if err := m.remove(ctx, t); err != nil {
			return fmt.Errorf("cannot remove %s %s on %s: %w", t.Kind, t.Name, t.Node, err)
		}
	}
	return nil
}

func (m *observed) remove(ctx context.Context, t thing) error {
	ctx, cancel := context.WithTimeout(ctx, removeLimit)
	defer cancel()
	switch t.Kind {
	case kindFence:
		return m.Engine.Unfence(ctx, t.Node, t.fence)
	case kindHold:
		return m.Engine.HandBack(ctx, t.Node, t.held)
	case kindSetting:
		return m.resetSetting(ctx, t)
	case kindSchema:
		return journal.Remove(ctx, m.Servers[t.Node])
	case kindSlot:
		return m.Engine.DropSlot(ctx, t.Node, t.Name)
	case kindPublication:
		return m.Engine.DropPublication(ctx, t.Node, t.Name)
	default:
		return m.Engine.ForgetMark(ctx, t.Node, t.about, t.Name)
	}
}

func (w *work) write(out io.Writer) {
	verb := map[bool]string{true: "removed", false: "to be removed"}[w.Done]
	for _, t := range w.Removed {
		switch {
		case t.Kind != kindFence && t.Kind != kindHold:
			fmt.Fprintf(out, "%s  %s: %s %s\n", verb, t.Node, t.Kind, t.Name)
		case w.Done:
			fmt.Fprintf(out, "enabled  %s: subscription %s %s\n", t.Node, t.Name, t.Why)
		default:
			fmt.Fprintf(out, "to be enabled  %s: subscription %s %s\n", t.Node, t.Name, t.Why)
		}
	}
	for _, t := range w.Left {
		fmt.Fprintf(out, "left  %s: %s %s: %s\n", t.Node, t.Kind, t.Name, t.Why)
		if t.ByHand != "" {
			fmt.Fprintf(out, "      by hand: %s\n", t.ByHand)
		}
	}
	for _, n := range w.Unread {
		fmt.Fprintf(out, "not read  %s: it does not answer; run this again when it is back\n", n)
	}
	if len(w.Running) > 0 {
		fmt.Fprintf(out, "agents are running on %s: they will create all of this again\n", strings.Join(w.Running, ", "))
	}
	if len(w.Removed) == 0 {
		fmt.Fprintf(out, "no Healer objects are left on the reachable nodes\n")
	}
}
