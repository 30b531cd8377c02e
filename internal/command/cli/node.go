package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/api"
)

func (a App) nodeCommand() *cobra.Command {
	cmd := Parent("node", "List, add, drop, readmit or rebuild nodes; announce maintenance", subcommand)
	cmd.AddCommand(a.maintenanceCommand())
	cmd.AddCommand(a.NodeCommands...)
	return cmd
}

func (a App) maintenanceCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "maintenance NODE (--for DURATION | --end) [--api HOST:PORT]",
		Short:   "Announce maintenance, so that the node is not declared failed",
		Example: "  healer node maintenance n1 --for 30m --reason \"new disk\" --config healer.yaml\n  healer node maintenance n1 --end --config healer.yaml",
		Long: strings.TrimSpace(`
Announce maintenance of a node. Until it ends, the node is not declared failed, is not
fenced, and does not rejoin. It ends after the time in --for, or with --end. The order
reaches all agents, survives their restarts, and is shown by healer status.

The node's agent answers /writable with 503. If the node is the primary, it hands that
role over first.

While a node under maintenance is down, recoveries of other nodes wait for it.

From PostgreSQL 17 on, you can run pg_upgrade on the node meanwhile. To allow that,
Healer's slots on it disappear when its server stops, and are created again afterwards.`),
		Args: OneArg("the name of one NODE"),
	}
	f := a.steerFlagsOf(cmd)
	f.waitFor(cmd, handoverWait)
	length := cmd.Flags().Duration("for", 0, "how long from now, such as 30m")
	end := cmd.Flags().Bool("end", false, "end it now")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case *end == (*length != 0):
			return Usage(cmd, errors.New("give one of --for DURATION and --end"))
		case *length < 0:
			return Usage(cmd, fmt.Errorf("--for %s is negative", *length))
		}
		ask := api.MaintenanceRequest{
			Node: args[0], For: api.Duration(*length), End: *end, By: *f.by, Reason: *f.reason, DryRun: *f.dry,
		}
		got, err := a.steerAgents(cmd, f, func(ctx context.Context, client *http.Client, addr, token string) (api.Controlled, error) {
			return api.PostMaintenance(ctx, client, addr, token, ask)
		})
		if err != nil {
			return err
		}
		return Show(cmd.OutOrStdout(), *f.out, got, func(w io.Writer) { fmt.Fprintln(w, maintained(got)) })
	}
	return cmd
}

// maintained describes the maintenance in one line.
func maintained(c api.Controlled) string {
	text := c.Entry.Subject + ": "
	if c.DryRun {
		text += "dry run: would be "
	}
	if c.Entry.Ended {
		text += "no longer under maintenance"
	} else {
		text += "under maintenance until " + c.Entry.Until.UTC().Format(time.RFC3339)
	}
	return text + " (through the agent of " + c.Agent + ")"
}
