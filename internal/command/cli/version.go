package cli

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"
)

func (a App) versionCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "version", Short: "Show the version of this binary", Example: "  healer version -o json", Args: NoArgs}
	out := outputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return Show(cmd.OutOrStdout(), *out, a.Build, func(w io.Writer) { fmt.Fprintln(w, "healer", a.Build.String()) })
	}
	return cmd
}
