package cli

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"healer/detector/gossip"
)

func (a App) gossipCommand() *cobra.Command {
	cmd := Parent("gossip", "Create keys that encrypt the gossip between agents", subcommand)
	cmd.AddCommand(gossipKeygenCommand())
	return cmd
}

func gossipKeygenCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "keygen",
		Short:   "Print a new key for the file named by gossip.keys",
		Example: "  (umask 077; healer gossip keygen > /etc/healer/gossip.keys)",
		Long: `Print a new random key of 32 bytes, in base64, for the file named by gossip.keys. Nothing
is written: put the key into that file on every host, one key on each line. An agent
encrypts with the first key of its file, and accepts all of them.

    (umask 077; healer gossip keygen > /etc/healer/gossip.keys)`,
		Args: NoArgs,
	}
	out := outputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		key := gossip.NewKey()
		result := map[string]string{"key": key}
		return Show(cmd.OutOrStdout(), *out, result, func(w io.Writer) { fmt.Fprintln(w, key) })
	}
	return cmd
}
