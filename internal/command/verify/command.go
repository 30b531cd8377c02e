package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/command/sidebyside"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
)

// The exit codes; 64 is wrong usage, as everywhere.
const (
	exitDiffer  = 1
	exitUnknown = 3
)

// settings are the flags.
type settings struct {
	tables, between []string
	repair, dryRun  bool
	conflicts       string
	source, prefer  string
	output, report  string
	quiet, yes      bool
	showValues      bool
	// refresh is set for `healer link refresh`.
	refresh bool
	// origin is the lost node whose rows are carried; empty for a comparison only.
	origin         string
	barrierTimeout time.Duration
	rowsync.Options
}

// Command is `healer verify`.
func Command(check config.DSNCheck) *cobra.Command {
	s := settings{barrierTimeout: time.Minute}
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Compare whole tables of live nodes, and repair what differs",
		Long: strings.TrimSpace(`
Compare whole tables between the live nodes, while applications keep writing. The servers
hash blocks of rows, and single rows are read only where the hashes differ. A row is reported
only if it still differs after replication has caught up. The command needs no agent.

With --repair the last update or deletion wins, as far as the commit timestamps and the WAL
that agents retain show which that is. If a node lacks a row for no known reason, the row is
put back and counted as assumed. Other rows without evidence are undecided, and stay as they
are. For both kinds, --prefer names the node whose version wins.

--conflicts stop lists the rows that several nodes have written, and leaves them alone; it
is the default with recovery.conflicts: stop. With --source, that node's rows replace those
of all others, even later ones, and rows that it lacks are deleted; on a terminal the command
shows this first and asks. Every row that a repair replaces is saved: see "healer repairs".

The command also lists rows that violate a foreign key, or a deferrable unique or exclusion
constraint, because apply workers check none of these. Such rows are not repaired.

Exits 0 when everything was compared and is equal, or was made so, 1 when rows differ or
violate a constraint, 3 when something could not be compared.`),
		Example: "  healer verify --config healer.yaml\n  healer verify --config healer.yaml --between n1,n2 --tables 'public.*'\n" +
			"  healer verify --config healer.yaml --repair --dry-run -o html --report diff.html",
		Args: cli.NoArgs,
	}
	file := cli.ConfigFlag(cmd)
	f := cmd.Flags()
	f.StringArrayVar(&s.tables, "tables", nil, "compare these `TABLES` only: schema.table,..., with * and ?; default all that is replicated")
	f.StringSliceVar(&s.between, "between", nil, "compare these `NODES`, at least two; default: all in the file")
	f.BoolVar(&s.repair, "repair", false, "make the rows that differ equal: the last update wins")
	f.StringVar(&s.origin, "origin", "", "with --repair: copy what survivors lack of this lost `NODE` as rows, if no slot has its transactions")
	f.BoolVar(&s.dryRun, "dry-run", false, "with --repair: show what would be written, and write nothing")
	f.StringVar(&s.conflicts, "conflicts", "", "with --repair: `last_update_wins|stop`; default as the file's recovery.conflicts")
	f.StringVar(&s.source, "source", "", "with --repair: make all others as this `NODE` is")
	f.BoolVar(&s.yes, "yes", false, "with --source: do not ask on a terminal")
	f.StringVar(&s.prefer, "prefer", "", "with --repair: where nothing shows which version of a row is right, take that of this `NODE`")
	f.BoolVar(&s.showValues, sidebyside.Flag, false, sidebyside.Usage)
	cli.OutputFlag(cmd, &s.output, asHTML)
	f.StringVar(&s.report, "report", "", "write the result to `FILE` too: JSON or HTML if it ends in .json or .html")
	f.BoolVarP(&s.quiet, "quiet", "q", false, "show no progress")
	f.IntVar(&s.MaxDifferences, "max-differences", 1000, "list at most this many rows of a table; without --repair, look for no more")
	f.BoolVar(&s.Exact, "exact", false, "hash the text of every value by SHA-256, instead of values by the servers' own functions")
	f.IntVar(&s.BlockRows, "block-rows", 16384, "how many rows a block has: a statement reads 256 of them at most, with --pause 4")
	f.IntVar(&s.Concurrency, "concurrency", 2, "how many statements read a table at once on every node")
	f.DurationVar(&s.Pause, "pause", 0, "pause this long after each statement")
	f.DurationVar(&s.BlockTimeout, "block-timeout", time.Minute, "give up a statement that takes longer")
	f.DurationVar(&s.barrierTimeout, "barrier-timeout", s.barrierTimeout, "wait this long for replication to catch up")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return cli.WithCode(exitUnknown, s.run(cmd, *file, check))
	}
	return cmd
}

func (s *settings) run(cmd *cobra.Command, file string, check config.DSNCheck) error {
	c, err := cli.LoadConfig(cmd, file, check)
	if err != nil {
		return err
	}
	for _, flag := range []string{"origin", "source", "prefer"} {
		if f := cmd.Flags().Lookup(flag); f != nil && f.Changed && f.Value.String() == "" { // as from a variable that is not set
			return cli.Usage(cmd, fmt.Errorf("--%s is empty: name one of %s", flag, strings.Join(c.Names(), ", ")))
		}
	}
	nodes, patterns, err := s.check(c)
	if err != nil {
		return cli.Usage(cmd, err)
	}
	if err := s.confirmSource(cmd, c, nodes, patterns); err != nil {
		return err
	}
	doc, err := s.compare(cmd, c, nodes, patterns)
	if doc == nil {
		return err
	}
	if werr := s.write(cmd.OutOrStdout(), *doc); werr != nil {
		return errors.Join(err, werr)
	}
	switch {
	case doc.Result == rowsync.Differ || len(doc.Broken) > 0:
		return &cli.Exit{Code: exitDiffer, Err: err}
	case err == nil && (doc.Result == rowsync.Incomplete || len(doc.Unchecked) > 0):
		return &cli.Exit{Code: exitUnknown}
	}
	return err
}

// check validates the flags.
func (s *settings) check(c *config.Config) (nodes []string, patterns []pattern, err error) {
	nodes = c.Names()
	if len(s.between) > 0 {
		nodes = slices.Clone(s.between)
	}
	if s.origin != "" {
		if _, ok := c.Node(s.origin); !ok {
			return nil, nil, fmt.Errorf("--origin %s: no such node; the configured nodes are %s", s.origin, strings.Join(c.Names(), ", "))
		}
		if !s.repair || len(s.between) > 0 || len(s.tables) > 0 || s.source != "" {
			return nil, nil, errors.New("--origin needs --repair, and cannot be combined with --between, --tables or --source")
		}
		nodes = slices.DeleteFunc(nodes, func(n string) bool { return n == s.origin })
	}
	slices.Sort(nodes)
	for i, n := range nodes {
		if _, ok := c.Node(n); !ok {
			return nil, nil, fmt.Errorf("--between %s: no such node; the configured nodes are %s", n, strings.Join(c.Names(), ", "))
		}
		if i > 0 && nodes[i-1] == n {
			return nil, nil, fmt.Errorf("--between names %s twice", n)
		}
	}
	for _, t := range s.tables {
		ps, err := parsePatterns(t)
		if err != nil {
			return nil, nil, err
		}
		patterns = append(patterns, ps...)
	}
	switch {
	case len(nodes) < 2:
		return nil, nil, errors.New("--between needs at least two nodes")
	case s.dryRun && !s.repair:
		return nil, nil, errors.New("--dry-run requires --repair: a comparison alone writes nothing")
	case !s.repair && (s.source != "" || s.conflicts != ""):
		return nil, nil, errors.New("--source and --conflicts require --repair: a comparison alone writes nothing")
	case s.source != "" && s.conflicts != "":
		return nil, nil, errors.New("--conflicts cannot be used with --source, which already decides every conflict")
	case s.source != "" && !slices.Contains(nodes, s.source):
		return nil, nil, fmt.Errorf("--source %s is not among the compared nodes: name one of %s", s.source, strings.Join(nodes, ", "))
	case s.conflicts != "" && s.conflicts != string(config.LastUpdateWins) && s.conflicts != string(config.StopAtConflict):
		return nil, nil, fmt.Errorf("--conflicts %q: use %s or %s; the other policies apply only to the recovery of a lost node", s.conflicts, config.LastUpdateWins, config.StopAtConflict)
	case s.MaxDifferences < 1 || s.Concurrency < 1 || s.BlockRows < 2:
		return nil, nil, errors.New("--max-differences and --concurrency must be at least 1, and --block-rows at least 2")
	case s.Pause < 0 || s.BlockTimeout < time.Millisecond || s.barrierTimeout <= 0:
		return nil, nil, errors.New("--pause, --block-timeout and --barrier-timeout must be positive")
	}
	return nodes, patterns, s.checkPrefer(nodes)
}

func (s *settings) checkPrefer(nodes []string) error {
	switch {
	case s.prefer == "":
	case !s.repair:
		return errors.New("--prefer requires --repair: a comparison alone writes nothing")
	case s.source != "":
		return errors.New("--prefer cannot be used with --source, which already decides every row")
	case !slices.Contains(nodes, s.prefer):
		return fmt.Errorf("--prefer %s is not among the compared nodes: name one of %s", s.prefer, strings.Join(nodes, ", "))
	}
	return nil
}

// stopsAtConflicts reports whether rows are left alone that several nodes have written. The other
// policies of a recovery prefer the lost node or the survivors, which means nothing for live nodes:
// then the last update wins.
func (s *settings) stopsAtConflicts(c *config.Config) bool {
	if s.conflicts != "" {
		return s.conflicts == string(config.StopAtConflict)
	}
	return c.Recovery.Conflicts == config.StopAtConflict
}

// compare runs the comparison. The document is nil if nothing was compared.
func (s *settings) compare(cmd *cobra.Command, c *config.Config, nodes []string, patterns []pattern) (*document, error) {
	ctx := cmd.Context()
	m, err := open(ctx, c, nodes, s.barrierTimeout)
	if err != nil {
		return nil, err
	}
	defer m.Close()
	if s.origin != "" {
		m.repair = m.Repairs.Begin(repairs.Purpose{Work: permit.Verify, Node: s.origin, Among: nodes})
		if err := m.fencedOff(s.origin); err != nil {
			return nil, err
		}
	}
	if s.repair {
		// A dry run is refused as well, because it shows what the repair would do.
		if err := m.mayRepair(ctx); err != nil {
			return nil, err
		}
	}
	o := s.Options
	o.Cluster, o.Repair = c.Cluster, s.repair && !s.dryRun
	o.Winner = rowsync.ByEvidence{Prefer: s.prefer, Contested: s.repair && s.stopsAtConflicts(c)}
	if s.source != "" {
		o.Winner = rowsync.Source(s.source)
	}
	o.Purposeful = s.repair && s.source == "" && len(patterns) == 0
	o.Barrier, o.Repairing = m.barrier, m.markUnsent
	if !s.repair {
		o.Barrier = m.patient()
	}
	if !s.quiet {
		tell, end := Watch(cmd.ErrOrStderr())
		defer end()
		o.Progress = tell
	}
	if s.refresh {
		return s.refreshLinks(cmd, m, o)
	}
	tables, err := m.tables(ctx, patterns, s.origin != "")
	if err != nil {
		return nil, err
	}
	audit := s.beginAudit(ctx, m, tables)
	defer audit.close()
	schemaNotes := m.schemaNotes(ctx, len(patterns) == 0)
	defer schemaNotes()
	report := new(rowsync.Report)
	switch {
	case s.origin != "":
		report, err = m.carryRows(ctx, s.origin, tables, o)
		if report == nil {
			return nil, errOf(ctx, err)
		}
	case o.Repair:
		*report, err = m.repairAll(ctx, tables, o)
	default:
		*report, err = m.compare(ctx, tables, o)
	}
	report.Notes = append(report.Notes, schemaNotes()...)
	doc := s.document(m, *report, err)
	if s.showValues {
		doc.Values = sidebyside.Read(ctx, m.Servers, stillDiffering(*report, tables))
	}
	if err == nil {
		audit.check(ctx, doc)
	}
	return doc, errOf(ctx, err)
}

// document adds to a report what is known of the mesh, and the error at which it broke off.
func (s *settings) document(m *comparison, report rowsync.Report, err error) *document {
	doc := &document{Report: report, DryRun: s.dryRun}
	doc.Notes = append(doc.Notes, m.notes()...)
	doc.nameLeftOut(m.group.Links, !s.refresh && s.origin == "")
	if s.dryRun && s.source == "" && crossed(report) {
		doc.Notes = append(doc.Notes, "a dry run does not look at unique indexes: of two rows with one value, a repair keeps the later one and saves the other")
	}
	doc.Saved = m.repair.Saved()
	if doc.Saved != nil {
		doc.Notes = append(doc.Notes, doc.Saved.Note())
	}
	if err != nil {
		doc.Error = err.Error()
	}
	return doc
}

// crossed reports whether rows of one table would be copied from different nodes, so that they may be in each other's way.
func crossed(report rowsync.Report) bool {
	first := map[string]string{}
	return slices.ContainsFunc(report.Differences, func(d rowsync.Difference) bool {
		first[d.Table] = cmp.Or(first[d.Table], d.Winner)
		return d.Winner != "" && d.Winner != first[d.Table]
	})
}

// errOf reports an interruption instead of the errors that it has caused.
func errOf(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return errors.New("interrupted: the comparison is not complete")
	}
	return err
}

// write writes the document to the output and the file.
func (s *settings) write(out io.Writer, doc document) error {
	if err := doc.write(out, s.output); err != nil || s.report == "" {
		return err
	}
	f, err := os.Create(s.report)
	if err != nil {
		return err
	}
	byExtension := map[string]string{".json": asJSON, ".html": asHTML, ".htm": asHTML}
	output := cmp.Or(byExtension[strings.ToLower(filepath.Ext(s.report))], asTable)
	return errors.Join(doc.write(f, output), f.Close())
}
