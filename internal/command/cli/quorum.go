package cli

import (
	"strings"

	"github.com/spf13/cobra"

	"healer/api"
)

func (a App) quorumCommand() *cobra.Command {
	cmd := Parent("quorum", "Let commits complete without a quorum, or require it again", subcommand)
	cmd.AddCommand(a.waiveCommand(), a.requireCommand())
	return cmd
}

func (a App) waiveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "waive [--for DURATION] [--node NAME | --api HOST:PORT]",
		Short:   "Let commits complete although no other node confirms them",
		Example: "  healer quorum waive --config healer.yaml --reason \"n2 and n3 are down\"",
		Long: strings.TrimSpace(`
Let commits complete although no other node confirms them, in spite of commit: quorum.
This applies to all nodes, until "healer quorum require" or for the time given in --for.
If a node dies meanwhile, acknowledged commits may be lost with it.

Sessions whose commit is waiting are terminated first, so that no client mistakes such a
commit for a confirmed one. Their transactions stay committed on their node.`),
		Args: NoArgs,
	}
	f := a.steerFlagsOf(cmd)
	length := cmd.Flags().Duration("for", 0, "require a quorum again after this time; 0: never")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return a.steer(cmd, f, api.WaiveQuorum, api.SteerRequest{For: api.Duration(*length)})
	}
	return cmd
}

func (a App) requireCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "require [--node NAME | --api HOST:PORT]",
		Short:   "Make commits wait for a quorum again",
		Example: "  healer quorum require --config healer.yaml",
		Args:    NoArgs,
	}
	f := a.steerFlagsOf(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return a.steer(cmd, f, api.RequireQuorum, api.SteerRequest{})
	}
	return cmd
}
