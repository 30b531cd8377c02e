// Command healer heals an active-active PostgreSQL cluster after the loss of a
// node. See README.md.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"healer/internal/build"
	"healer/internal/command/chaos"
	"healer/internal/command/cli"
	"healer/internal/command/demo"
	"healer/internal/command/detach"
	"healer/internal/command/discover"
	"healer/internal/command/doctor"
	"healer/internal/command/nodes"
	"healer/internal/command/promoted"
	"healer/internal/command/recovery"
	"healer/internal/command/repairs"
	"healer/internal/command/schemas"
	"healer/internal/command/tail"
	"healer/internal/command/uninstall"
	"healer/internal/command/verify"
	"healer/internal/command/watch"
	"healer/internal/setup/hostfiles"
	"healer/postgres"
)

// version is stamped by the linker: -X main.version=v1.2.3.
var version string

func main() { os.Exit(run()) }

// run is main with an exit code. The first signal asks for an orderly end, the
// second has the system's own effect.
func run() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop)
	return newApp().Run(ctx, os.Args[1:])
}

// newApp is the command line with all of its commands.
func newApp() cli.App {
	info, environ := build.Read(version), os.Environ()
	return cli.App{
		Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr,
		Environ:  environ,
		Build:    info,
		CheckDSN: checkDSN, DefaultConfig: hostfiles.Installed,
		Commands: []*cobra.Command{
			discover.Command(checkDSN, environ), agentCommand(info), watch.Command(checkDSN, environ), tail.Command(checkDSN, environ),
			doctor.Command(checkDSN), verify.Command(checkDSN), uninstall.Command(checkDSN), detach.Command(), recovery.SlotsCommand(checkDSN),
			recovery.LinkCommand(checkDSN, verify.RefreshCommand(checkDSN)), schemas.Command(checkDSN, recovery.SchemaSyncCommand(checkDSN)), demo.Command(), chaos.Command(checkDSN),
		},
		NodeCommands:     append(nodes.Commands(checkDSN), promoted.Command(checkDSN)),
		RecoveryCommands: recovery.Commands(checkDSN), RepairCommands: repairs.Commands(checkDSN),
	}
}

// checkDSN reads a DSN without connecting.
func checkDSN(dsn string) (server string, err error) {
	e, err := postgres.CheckDSN(dsn)
	if err != nil {
		return "", err
	}
	return e.String(), nil
}
