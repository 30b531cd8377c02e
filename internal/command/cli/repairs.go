package cli

import (
	"context"
	"errors"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/api"
	"healer/internal/codes"
	"healer/internal/data/repair/repairs"
	"healer/topology"
)

func (a App) repairsCommand() *cobra.Command {
	cmd := Parent("repairs", "List, show, undo and approve repairs of rows", subcommand)
	cmd.AddCommand(a.RepairCommands...)
	cmd.AddCommand(a.approveRepairCommand())
	return cmd
}

// OneRepair refuses other arguments than one ID.
func OneRepair(cmd *cobra.Command, args []string) error {
	if len(args) != 1 || args[0] == "" {
		return Usage(cmd, errors.New(quote(cmd.CommandPath())+" needs one ID: healer repairs list shows the IDs"))
	}
	return nil
}

func (a App) approveRepairCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "approve ID [--node NAME | --api HOST:PORT]",
		Short:   "Approve a repair that is waiting",
		Example: "  healer repairs approve hold-3fa94c01d2 --config healer.yaml",
		Long: strings.TrimSpace(`
Approve the repair of a table that is waiting because it is larger than
repairs.hold_above_percent, or because the mode is advise. "healer status" shows the ID.
The approval ends when the repair is done, or after a day.

If the agents have no token, run this on an agent's host, as root or as the agent's user.`),
		Args: OneRepair,
	}
	f := a.steerFlagsOf(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		r := api.SteerRequest{Repair: args[0], By: *f.by, Reason: *f.reason, DryRun: *f.dry}
		c, err := a.steerAgents(cmd, f, func(ctx context.Context, client *http.Client, addr, token string) (api.Controlled, error) {
			c, err := api.PostSteer(ctx, client, addr, token, api.Approve, r)
			if no, ok := errors.AsType[*topology.Fault](err); ok && no.Code == "steering_off" {
				return approveHere(ctx, client, addr, r)
			}
			return c, err
		})
		if err != nil {
			return err
		}
		return a.writeSteered(cmd, f, c)
	}
	return cmd
}

// notHere is the code of a refusal by an agent that takes an approval only on its own host.
const notHere = "agent_elsewhere"

// approveHere approves through the data directory that the agent at addr names. If another agent of the
// cluster has that path on this host, it does as well.
func approveHere(ctx context.Context, client *http.Client, addr string, r api.SteerRequest) (api.Controlled, error) {
	known, err := api.FetchRepairs(ctx, client, addr, r.Repair)
	if err != nil {
		return api.Controlled{}, err
	}
	i := slices.IndexFunc(known.Held, func(h topology.HeldRepair) bool { return h.ID == r.Repair })
	if i < 0 {
		return api.Controlled{}, repairs.NotHeld(r.Repair)
	}
	_, err = os.ReadDir(known.DataDir)
	if err == nil && !r.DryRun {
		err = repairs.ApproveAt(ctx, known.DataDir, r.Repair)
	}
	if err != nil {
		return api.Controlled{}, codes.New(notHere).
			Remedy("run this command on the host of a running agent, as root or as the agent's user; " +
				"to approve from any host, set `api.token_file` for all agents").
			Wrap(err)
	}
	return api.Controlled{Agent: known.Agent, Entry: repairs.ApprovalOf(known.Held[i], time.Now()), DryRun: r.DryRun, Said: repairs.Approved}, nil
}
