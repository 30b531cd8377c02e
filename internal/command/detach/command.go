// Package detach is `healer detach`, which turns a copy of a node into a server of its own.
package detach

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"healer/internal/command/cli"
	"healer/postgres"
)

type options struct {
	dsn, output string
	dryRun, yes bool
}

// Command returns `healer detach`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use: "detach --dsn DSN", Short: "Turn a restored copy of a node into a plain, writable server",
		Long: strings.TrimSpace(`
Turn a server that was restored from a node's backup into one of its own. The command drops
the database's subscriptions without touching their slots on the real nodes, and its logical
slots. It removes Healer's objects and settings, and advances the sequences past the rows.

It connects only to DSN, which must name a superuser. It refuses a server that an agent or a
subscriber is connected to. If it is killed, run it again.

Start the copy with max_logical_replication_workers = 0. Otherwise its subscriptions can
take the real node's changes before you have detached it. Without that setting, a server
that has logical slots is refused too, because it may be a node that its peers have fenced.`),
		Example: "  healer detach --dsn \"host=spare dbname=app user=postgres\" --dry-run",
		Args:    cli.NoArgs,
	}
	var o options
	f := cmd.Flags()
	cli.OutputFlag(cmd, &o.output)
	f.StringVar(&o.dsn, "dsn", "", "the connection string, `DSN`, of the copy")
	f.BoolVar(&o.dryRun, "dry-run", false, "show the statements, and change nothing")
	f.BoolVar(&o.yes, "yes", false, "do not ask for the name of the database")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return o.run(cmd) }
	return cmd
}

func (o options) run(cmd *cobra.Command) error {
	if o.dsn == "" {
		return cli.Usage(cmd, errors.New(`--dsn is missing: name the copy, as in "host=spare dbname=app user=postgres"`))
	}
	if _, err := postgres.CheckDSN(o.dsn); err != nil {
		return cli.Usage(cmd, fmt.Errorf("--dsn: %w", err))
	}
	s, err := postgres.Open("copy", o.dsn)
	if err != nil {
		return cli.Usage(cmd, err)
	}
	defer s.Close()
	w, err := plan(cmd.Context(), s)
	if err == nil && !o.dryRun && !o.yes {
		err = cli.Confirm(cmd, s.Database(), "This database can never again replicate as the node that it was copied from.", w.write)
	}
	if err == nil && !o.dryRun {
		err = w.carryOut(cmd.Context(), s)
	}
	if err != nil {
		return err
	}
	return cli.Show(cmd.OutOrStdout(), o.output, w, w.write)
}

func (w *work) write(out io.Writer) {
	for _, sql := range w.Statements {
		fmt.Fprintf(out, "%s;\n", sql)
	}
	for _, note := range w.Notes {
		fmt.Fprintf(out, "note: %s\n", note)
	}
	if w.Done {
		fmt.Fprintln(out, "the server is detached, and new sessions can write")
	}
}
