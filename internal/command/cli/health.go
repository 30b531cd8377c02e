package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/api"
)

func (a App) healthCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "health (--node NAME | --api HOST:PORT) [--ready]",
		Short:   "Check that an agent is alive, as a liveness probe",
		Example: "  healer health --config /etc/healer.yaml --node n1\n  healer health --api 10.0.0.1:8081 --ready",
		Long: strings.TrimSpace(`
Check that an agent is alive, for service managers and container engines that restart it.
For the state of the cluster use healer status. With --ready the agent must also have
observed the mesh, and be able to read its own node.

--node defaults to the environment variable HEALER_NODE.

Exits 0 if the agent passes the check, 1 if not, 64 on wrong usage.`),
		Args: NoArgs,
	}
	file := ConfigFlag(cmd)
	node := cmd.Flags().StringP("node", "n", "", "ask the agent of this node")
	addr := AgentFlags(cmd, "ask")
	ready := cmd.Flags().Bool("ready", false, "check that it has also observed the mesh")
	limit := cmd.Flags().Duration("timeout", 3*time.Second, "how long to wait for the agent")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		name := Node(*node, a.Environ)
		if *addr != "" {
			name = *node
		} else if name == "" {
			return Usage(cmd, errors.New("no agent was specified: use --node, HEALER_NODE or --api HOST:PORT"))
		}
		agents, err := a.agents(cmd, *file, name, *addr)
		if err != nil {
			return err
		}
		client, err := AgentClient(cmd, a.CheckDSN)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), *limit)
		defer cancel()
		said, err := api.FetchHealth(ctx, client, agents[0].API, *ready)
		if said != "" {
			fmt.Fprintln(cmd.OutOrStdout(), said)
		}
		if err != nil {
			return Hint(fmt.Errorf("the health check of the agent at %s failed: %s", agents[0].API, reason(err)), "see `healer status` and the agent's log")
		}
		return nil
	}
	return cmd
}

// Node is the node that a command is about, from its flag or else from HEALER_NODE.
func Node(flag string, environ []string) string {
	if flag != "" {
		return flag
	}
	for _, e := range environ {
		if name, is := strings.CutPrefix(e, "HEALER_NODE="); is {
			return name
		}
	}
	return ""
}
