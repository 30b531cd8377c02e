package nodes

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/workflow/member"
	"healer/planner"
)

func addCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use: "add NAME [--dsn DSN]", Short: "Add an empty server to the mesh, or to a single server",
		Long: strings.TrimSpace(`
Add an empty server to the mesh while the other nodes keep taking writes. The command copies
the schema and the rows, creates subscriptions in both directions, gives the new node's
sequences their own numbers, compares all tables, and checks that every link works. You can
start from a configuration file with a single node.

To keep the nodes' numbers apart, sequences then count in steps of 10, including those that
you create later: a lookup table that would get the ids 4 and 5 gets 21 and 31. With
"writers: primary" sequences stay as they are.

The server needs the same database, roles and settings as the others. With --dsn the command
also adds the node to the configuration file. Keywords that DSN lacks, such as dbname and
user, are taken from the first node.

If the command is killed, run it again. Afterwards copy the configuration file to every
host, start the new agent and reload the others. Only then let applications write to the
new node.`),
		Example: "  healer node add n4 --dsn host=10.0.0.4 --dry-run\n  healer node add n4 --dsn host=10.0.0.4 --yes",
		Args:    oneNode(),
	}
	c, o := commonFlags(cmd, check), fillFlags(cmd)
	dsn := cmd.Flags().String("dsn", "", "the connection string, `DSN`, of a server that the file does not have yet")
	cmd.Flags().BoolVar(&o.fill.SharedSequences, "shared-sequences", false, "go on although a sequence gives the same numbers on two nodes")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		o.node = args[0]
		if err := o.check(); err != nil {
			return cli.Usage(cmd, err)
		}
		file, err := c.withNode(cmd, o.node, *dsn)
		if err != nil {
			return err
		}
		m, err := open(cmd.Context(), file.cfg)
		if err != nil {
			return err
		}
		defer m.Close()
		result, err := m.add(cmd, o, file)
		if err != nil {
			return err
		}
		return c.show(cmd, result)
	}
	return cmd
}

func (m *observed) add(cmd *cobra.Command, o *fillOptions, file grownFile) (*added, error) {
	if _, err := m.awaitTurn(cmd, o.node, o.catchUp, o.dryRun); err != nil {
		return nil, err
	}
	job, found, err := m.planFill(cmd, planner.Add, o)
	if err != nil {
		return nil, err
	}
	a := &added{rebuilt: &rebuilt{Node: o.node}, Already: job.Plan.Empty(), Entry: file.entry, secured: m.Config.Secrets != ""}
	if !a.Already {
		a.rebuilt, a.SQL = rebuiltOf(job, found), found.Statements
	}
	if o.dryRun {
		return a, nil
	}
	if !o.yes && !a.Already {
		if err := m.confirm(cmd, o.node, "The server becomes a node of the mesh.", a.write); err != nil {
			return nil, err
		}
	}
	// The file comes first: without the node in it, no command could remove what a killed run has left.
	if err := file.save(); err != nil || a.Already {
		return a, err
	}
	a.rebuilt, err = m.fill(cmd, job, found, !o.yes)
	return a, err
}

// added is the result of `healer node add`.
type added struct {
	*rebuilt
	// Already is true if the server was a node before.
	Already bool `json:"already"`
	// Entry is the line that the cluster's file gets.
	Entry   string             `json:"entry,omitempty"`
	SQL     []member.Statement `json:"sql,omitempty"`
	secured bool
}

func (a *added) write(w io.Writer) {
	switch {
	case a.Already:
		fmt.Fprintf(w, "%s is a node of the mesh already\n", a.Node)
	case a.Verified:
		fmt.Fprintf(w, "%s was added: its tables equal those of %s (rows copied: %d), and it replicates with all other nodes\n", a.Node, a.Source, a.RowsCopied)
	default:
		fmt.Fprintf(w, "%s gets the schema and the rows of %s (tables: %d), and is linked by this SQL:\n", a.Node, a.Source, a.Tables)
		for _, s := range a.SQL {
			fmt.Fprintf(w, "  on %s: %s;\n", s.Node, s.SQL)
		}
	}
	if a.Entry != "" {
		fmt.Fprintf(w, "its line in the cluster's file:\n  %s\n", a.Entry)
	}
	writeRemarks(w, a.Sequences, a.Notes)
	if a.Verified {
		copying := map[bool]string{false: "copy the file to every host", true: "run `healer secure`, copy each directory to its host"}[a.secured]
		fmt.Fprintf(w, "next: %s, start the agent of %s and reload the others; then let applications use it\n", copying, a.Node)
	}
}
