package cli

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/build"
	"healer/internal/command/escape"
)

// The exit codes; the status command has more.
const (
	exitOK    = 0
	exitError = 1
	// exitUsage is EX_USAGE of sysexits.h, which differs from all codes of status.
	exitUsage = 64
)

// App is the command line.
type App struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Environ is as in os.Environ; NO_COLOR, TERM and similar variables decide about colour.
	Environ []string
	Build   build.Info
	// DefaultConfig is the cluster's file if it exists and nothing names another.
	DefaultConfig string
	// CheckDSN reads the DSNs of a file.
	CheckDSN config.DSNCheck
	// Commands are additional commands. Their RunE returns errors like this package's: a
	// *topology.Fault has its own hint, Exit a code.
	Commands []*cobra.Command
	// NodeCommands are additional commands of `healer node`.
	NodeCommands []*cobra.Command
	// RecoveryCommands are additional commands of `healer recovery`.
	RecoveryCommands []*cobra.Command
	// RepairCommands are additional commands of `healer repairs`.
	RepairCommands []*cobra.Command
}

// Exit is an error with its exit code. Err may be nil if standard output has said everything.
type Exit struct {
	Code int
	Err  error
}

// Error implements error.
func (e *Exit) Error() string {
	if e.Err == nil {
		return "exit"
	}
	return e.Err.Error()
}

// Unwrap returns the cause for errors.Is and errors.As.
func (e *Exit) Unwrap() error { return e.Err }

// Run runs one command line, without the program's name, and returns its exit code: 0 done, 1
// failed, 64 wrong usage; status has its own.
func (a App) Run(ctx context.Context, args []string) int {
	a.Stdout, a.Stderr = escape.All(a.Stdout), escape.All(a.Stderr)
	root := a.Root() //nolint:contextcheck // the commands get theirs from ExecuteContext
	root.SetArgs(args)
	err := root.ExecuteContext(ctx)
	if err == nil {
		return exitOK
	}
	var exit *Exit
	code := exitError
	if errors.As(err, &exit) {
		code = exit.Code
	}
	if exit == nil || exit.Err != nil {
		a.printError(err)
	}
	return code
}

// Root returns the tree of all commands.
func (a App) Root() *cobra.Command {
	root := &cobra.Command{
		Use:           "healer",
		Short:         summary,
		Long:          description,
		Version:       a.Build.String(),
		SilenceErrors: true,
		SilenceUsage:  true,
		Args:          subcommand,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.PersistentPreRun = func(cmd *cobra.Command, _ []string) { a.findConfig(cmd) }
	root.SetVersionTemplate("healer {{.Version}}\n")
	root.SetIn(a.Stdin)
	root.SetOut(a.Stdout)
	root.SetErr(a.Stderr)
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if cmd.HasSubCommands() { // a flag of a subcommand that there is not
			if err := subcommand(cmd, cmd.Flags().Args()); err != nil {
				return err
			}
			err = fmt.Errorf("%w: %s needs a subcommand first", err, quote(cmd.CommandPath()))
		}
		return Usage(cmd, err)
	})
	root.AddCommand(a.Commands...)
	root.AddCommand(
		a.statusCommand(), a.healthCommand(), a.pauseCommand(), a.resumeCommand(), a.switchoverCommand(), a.quorumCommand(),
		a.recoveryCommand(), a.repairsCommand(), a.nodeCommand(),
		a.configCommand(), a.secureCommand(), a.gossipCommand(), a.grantsCommand(), a.versionCommand(), a.manCommand(),
	)
	groupByTask(root)
	documented(root)
	a.complete(root)
	return root
}

// subcommand refuses an unknown subcommand of cmd, and suggests the nearest one.
func subcommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	cmd.SuggestionsMinimumDistance = 2
	err := errors.New("there is no command " + quote(cmd.CommandPath()+" "+args[0]))
	if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
		return &hinted{code: exitUsage, err: err, hint: "did you mean " + quote(cmd.CommandPath()+" "+near[0]) + "?"}
	}
	return Usage(cmd, err)
}

// NoArgs refuses arguments of a command that takes none.
func NoArgs(cmd *cobra.Command, args []string) error {
	if len(args) > 0 {
		return Usage(cmd, errors.New(quote(cmd.CommandPath())+" takes no argument "+quote(args[0])))
	}
	return nil
}

// OneArg refuses any other number of arguments than one, and says what the command needs.
func OneArg(needs string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != 1 {
			return Usage(cmd, errors.New(quote(cmd.CommandPath())+" needs "+needs))
		}
		return nil
	}
}

// Parent returns a command that only has subcommands, and shows its help if none is named.
func Parent(use, short string, args cobra.PositionalArgs) *cobra.Command {
	help := func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	return &cobra.Command{Use: use, Short: short, Args: args, RunE: help}
}
