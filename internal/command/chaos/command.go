package chaos

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"healer/chaos/fault"
	"healer/config"
	"healer/internal/command/cli"
)

// The additional exit codes of the command.
const (
	exitViolated    = 2
	exitInterrupted = 130
)

// Command is `healer chaos`.
func Command(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "chaos",
		Short: "Break a cluster on purpose, and check that it heals",
		Long: strings.TrimSpace(`
Inject faults while clients write, and check the result: no row is lost, none is applied
twice, and all nodes are equal. soak and replay start a temporary cluster on this machine;
run injects faults into your staging cluster.`),
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(soakCommand(), replayCommand(), runCommand(check), faultsCommand())
	return cmd
}

// faultsCommand shows the table of faults.
func faultsCommand() *cobra.Command {
	var output string
	cmd := &cobra.Command{
		Use: "faults", Short: "List the faults that can be injected, with their parameters", Args: cli.NoArgs,
		Example: "  healer chaos faults\n  healer chaos faults -o json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return cli.Show(cmd.OutOrStdout(), output, fault.Kinds(), writeFaults)
		},
	}
	cli.OutputFlag(cmd, &output)
	return cmd
}

// writeFaults writes a line for each fault. Parameters that may be left out are in brackets.
func writeFaults(w io.Writer) {
	var t cli.Table
	t.Row("FAULT", "WORKS", "PARAMETERS", "EFFECT")
	for _, k := range fault.Kinds() {
		where := "local"
		if k.Staging {
			where = "local, staging"
		}
		params := slices.Clone(k.Takes)
		for i, p := range params {
			if !slices.Contains(k.Requires, p) {
				params[i] = "[" + p + "]"
			}
		}
		t.Row(k.Kind, where, strings.Join(params, " "), k.Text)
	}
	fmt.Fprint(w, &t)
}

// violated is the error after runs with a violation.
func violated(format string, args ...any) error {
	return &cli.Exit{Code: exitViolated, Err: fmt.Errorf(format, args...)}
}

// interrupted is the error after a signal.
func interrupted() error {
	return &cli.Exit{Code: exitInterrupted, Err: errors.New("interrupted; every fault was undone, and everything that was started was stopped")}
}
