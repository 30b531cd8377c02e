package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/agent"
	"healer/internal/agent/tracing"
	"healer/internal/build"
	"healer/internal/command/cli"
	"healer/internal/command/reach"
)

// agentCommand runs the agent of one node until it is told to stop.
func agentCommand(info build.Info) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "agent --node NAME --data-dir DIR [--witness]",
		Short:   "Run the agent of one node",
		Example: "  healer agent --config /etc/healer.yaml --node n1 --data-dir /var/lib/healer\n  healer agent --witness --config /etc/healer.yaml --node w1 --data-dir /var/lib/healer",
		Long: `Run the agent of one node until SIGINT or SIGTERM. It watches the mesh, keeps recovery
slots on its own node, and heals the cluster together with the other agents. When a node
is lost, the remaining agent whose name sorts first runs the recovery. The agent logs to
standard error, and reloads the configuration file on SIGHUP.

With --witness it needs no server: it only probes and votes, so that a cluster of two
nodes still has a majority when one is lost.`,
		Args: cli.NoArgs,
	}
	file := cli.ConfigFlag(cmd)
	witness := cmd.Flags().Bool("witness", false, "--node names a witness: an agent without a server, which only votes")
	node := cmd.Flags().StringP("node", "n", "", "the `NAME` of this agent's node in the file; default HEALER_NODE")
	dir := cmd.Flags().String("data-dir", "", "the agent's own data `DIR`ectory, created if missing")
	level := cmd.Flags().String("log-level", "info", "log lines from this `LEVEL` on: debug|info|warn|error")
	form := cmd.Flags().String("log-format", "text", "the format of log lines: `text|json`")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		name := cli.Node(*node, os.Environ())
		c, err := cli.LoadConfig(cmd, *file, checkDSN)
		if err != nil {
			return err
		}
		log, err := logger(cmd.ErrOrStderr(), *level, *form)
		if err != nil {
			return cli.Usage(cmd, err)
		}
		traces, err := tracing.FromEnviron(os.Getenv)
		switch {
		case err != nil:
			return cli.Usage(cmd, err)
		case name == "":
			return cli.Usage(cmd, fmt.Errorf("the agent needs --node NAME, one of %v", c.Names()))
		case *dir == "":
			return cli.Usage(cmd, errors.New("the agent needs --data-dir DIR"))
		}
		reload, stop := reloadOnHangup(cmd.Context(), *file, log)
		defer stop()
		return agent.Run(cmd.Context(), agent.Options{
			Config: c, Node: name, Witness: *witness, DataDir: *dir, Version: info.Version, Reload: reload,
			Others: reach.Agents, Tracing: traces, Log: log,
		})
	}
	return cmd
}

// reloadOnHangup delivers the cluster's file at each SIGHUP, unless it is wrong.
func reloadOnHangup(ctx context.Context, file string, log *slog.Logger) (_ <-chan *config.Config, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	hangups, files := make(chan os.Signal, 1), make(chan *config.Config)
	signal.Notify(hangups, syscall.SIGHUP)
	go func() {
		var next *config.Config
		var deliver chan<- *config.Config // nil while there is nothing to deliver
		for {
			select {
			case <-ctx.Done():
				return
			case deliver <- next:
				deliver = nil
			case <-hangups:
				if c, err := config.Load(file, checkDSN); err != nil {
					log.Error("cannot reload the configuration; the previous one stays in use", "error", err)
				} else {
					next, deliver = c, files
				}
			}
		}
	}()
	return files, func() { signal.Stop(hangups); cancel() }
}

// logger makes the log of a process that runs unattended.
func logger(w io.Writer, level, form string) (*slog.Logger, error) {
	var l slog.Level
	if err := l.UnmarshalText([]byte(level)); err != nil {
		return nil, fmt.Errorf("--log-level %q is not debug, info, warn or error", level)
	}
	o := &slog.HandlerOptions{Level: l}
	switch form {
	case "text":
		return slog.New(slog.NewTextHandler(w, o)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(w, o)), nil
	}
	return nil, fmt.Errorf("--log-format %q is not text or json", form)
}
