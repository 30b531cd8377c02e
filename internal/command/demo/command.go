package demo

import (
	"errors"
	"os"
	"strings"

	"github.com/charmbracelet/x/term"
	"github.com/spf13/cobra"

	"healer/internal/command/cli"
	"healer/internal/command/escape"
)

// The exit codes beyond 1: that of the command line for wrong usage, and the shell's for SIGINT.
const (
	exitUsage       = 64
	exitInterrupted = 130
)

// Command is `healer demo`.
func Command() *cobra.Command {
	o := Defaults()
	var output string
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Kill a node of a local test cluster and watch it heal",
		Long: strings.TrimSpace(`
Starts real PostgreSQL servers that replicate to each other both ways, an agent for
each, and writes on all of them. Then it cuts a link, so that one node falls behind,
kills another, waits for the recovery, starts the killed node again, and compares
every row of every table on every node. The agents have the settings that healer init writes.

With --keep the cluster is then yours, to try your own application on. The demo prints
each node's connection string, also as DATABASE_URL, the address of the console, and
shell commands that kill and start a node.

It stops and removes everything that it started. It exits 0 only if every row is equal on
all nodes.`),
		Example: "  healer demo\n  healer demo --nodes 5 --kill n2 --rows 50000\n  healer demo --commit quorum\n  healer demo -o json",
		Args:    cli.NoArgs,
	}
	f := cmd.Flags()
	f.BoolVar(&o.Keep, "keep", o.Keep, "leave the cluster running at the end, until Ctrl-C, and show how to connect to it")
	f.IntVar(&o.Major, "pg", o.Major, "major version of PostgreSQL: 16, 17 or 18 (default the newest found)")
	f.IntVar(&o.Nodes, "nodes", o.Nodes, "how many nodes, 3 to 7")
	f.StringVar(&o.Kill, "kill", o.Kill, "the `NODE` to kill")
	f.IntVar(&o.Rows, "rows", o.Rows, "how many rows the gap has at least")
	f.StringVar((*string)(&o.Commit), "commit", string(o.Commit), "that key of the agents' file: `local|quorum`; quorum: count the killed node's acknowledged commits on the survivors")
	f.StringVar(&o.Dir, "dir", o.Dir, "make the demo's directory in `DIR`")
	cli.OutputFlag(cmd, &output).Usage += "; with json everything else goes to standard error"
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		o.JSON = output == "json"
		if err := o.check(); err != nil {
			return &cli.Exit{Code: exitUsage, Err: err}
		}
		program, err := os.Executable()
		if err != nil {
			return err
		}
		o.Program = program
		_, err = Run(cmd.Context(), o, streams(cmd))
		return exit(err)
	}
	return cmd
}

// streams are the command's; the live view needs a terminal for input and output.
func streams(cmd *cobra.Command) IO {
	s := IO{In: cmd.InOrStdin(), Out: escape.Raw(cmd.OutOrStdout()), Err: cmd.ErrOrStderr()}
	in, okIn := s.In.(*os.File)
	out, okOut := s.Out.(*os.File)
	s.Live = okIn && okOut && term.IsTerminal(in.Fd()) && term.IsTerminal(out.Fd()) && os.Getenv("TERM") != "dumb"
	return s
}

// exit gives the error its exit code. The result was printed already.
func exit(err error) error {
	switch {
	case errors.Is(err, ErrInterrupted):
		return &cli.Exit{Code: exitInterrupted, Err: errors.New("interrupted; the demo's own temporary servers were stopped and removed")}
	case errors.Is(err, ErrNotConverged):
		return ErrNotConverged
	}
	return err
}
