package verify

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/data/compare/rowsync"
	"healer/internal/subtables"
)

// RefreshCommand is `healer link refresh`.
func RefreshCommand(check config.DSNCheck) *cobra.Command {
	s := settings{repair: true, refresh: true, Options: rowsync.Options{MaxDifferences: 1000, BlockRows: 16384, Concurrency: 2, BlockTimeout: time.Minute}}
	cmd := &cobra.Command{
		Use:   "refresh --config FILE",
		Short: "Subscribe to new tables, and copy the rows that were missed",
		Long: strings.TrimSpace(`
Refresh each subscription that lacks a published table or partition, and end each initial
copy that fails because the subscriber already has some of the rows. Then compare these
tables on all nodes and repair them, as "healer verify --repair" does. Applications may keep
writing. The command needs no agent, and can be run again if it is interrupted.

Exits 0 when the tables are equal, or were made so, 1 when rows differ, 3 when something
could not be refreshed or compared.`),
		Example: "  healer link refresh --config healer.yaml --dry-run",
		Args:    cli.NoArgs,
	}
	file := cli.ConfigFlag(cmd)
	f := cmd.Flags()
	f.BoolVar(&s.dryRun, "dry-run", false, "show the subscriptions and the rows, and change nothing")
	f.StringVar(&s.prefer, "prefer", "", "where nothing shows which version of a row is right, take that of this `NODE`")
	f.BoolVar(&s.Copies, "keyless", false, "fill tables without a key too; only if their rows are never updated or deleted")
	cli.OutputFlag(cmd, &s.output, asHTML)
	f.BoolVarP(&s.quiet, "quiet", "q", false, "show no progress")
	f.DurationVar(&s.barrierTimeout, "barrier-timeout", time.Minute, "wait this long for replication to catch up")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cli.WithCode(exitUnknown, s.run(cmd, *file, check)) }
	return cmd
}

// refreshLinks runs the refresh. The document is nil if there is nothing more to print.
func (s *settings) refreshLinks(cmd *cobra.Command, m *comparison, o rowsync.Options) (*document, error) {
	ctx := cmd.Context()
	missed, err := m.unreceived(ctx)
	if err != nil {
		return nil, err
	}
	colliding, err := subtables.ReadColliding(ctx, m.group)
	if err != nil {
		return nil, err
	}
	missed = append(missed, colliding...)
	if len(missed) == 0 {
		return s.nothingToRefresh(cmd, m, o.Cluster), nil
	}
	report, err := subtables.Refresh{Engine: m.Engine, Group: m.group, Missed: missed}.Run(ctx, rowsync.Mode{Permit: m.repair, Options: o})
	if report.Started.IsZero() {
		return nil, errOf(ctx, err)
	}
	did := "was"
	if s.dryRun {
		did = "would be"
	}
	for _, u := range missed {
		report.Notes = append(report.Notes, fmt.Sprintf("subscription %s of %s %s refreshed for %s", u.Subscription, u.To, did, u.Names()))
	}
	if !s.Copies && slices.ContainsFunc(report.Tables, func(t rowsync.Table) bool { return t.Method == rowsync.Multiset && t.Differing > 0 }) {
		report.Notes = append(report.Notes, "if rows are only ever inserted into the tables without a key, add --keyless to fill them")
	}
	if report.Undecided > sharedNumbers(report) {
		report.Notes = append(report.Notes, "to settle the undecided rows: healer link refresh --prefer NODE --dry-run")
	}
	return s.document(m, report, err), errOf(ctx, err)
}

func (s *settings) nothingToRefresh(cmd *cobra.Command, m *comparison, cluster string) *document {
	const nothing = "no enabled subscription needs a refresh"
	if s.output == asTable {
		fmt.Fprintln(cmd.OutOrStdout(), nothing)
		return nil
	}
	return s.document(m, rowsync.Report{
		Cluster: cluster, Nodes: m.group.Names(), Result: rowsync.Equal, Started: time.Now().UTC(),
		Tables: []rowsync.Table{}, Differences: []rowsync.Difference{}, Notes: []string{nothing},
	}, nil)
}
