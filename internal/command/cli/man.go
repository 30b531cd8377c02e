package cli

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
)

// exits describes the exit codes of every command whose help does not.
const exits = "Exits 0 when done, 1 on failure, 64 on wrong usage."

// exitWords are the sentences about exit codes in a command's help.
func exitWords(cmd *cobra.Command) string {
	for _, par := range strings.Split(cmd.Long, "\n\n") {
		if low := strings.ToLower(par); strings.Contains(low, "exits ") || strings.Contains(low, "exit code") {
			return par
		}
	}
	return exits
}

// documented adds the exit codes to the help of all commands.
func documented(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		documented(sub)
	}
	if cmd.Long == "" {
		cmd.Long = cmd.Short + "."
	}
	if cmd.RunE != nil && !cmd.HasSubCommands() && exitWords(cmd) == exits {
		cmd.Long += "\n\n" + exits
	}
}

func (a App) manCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "man --dir DIR", Short: "Write a manual page for every command", Hidden: true,
		Long:    "Write a manual page (section 1) for every command into an existing directory.",
		Example: "  healer man --dir /usr/local/share/man/man1",
		Args:    NoArgs,
	}
	dir := cmd.Flags().String("dir", "", "the `DIR`ectory to write to")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if *dir == "" {
			return Usage(cmd, errors.New("`healer man` needs --dir DIR"))
		}
		asMarkdown(cmd.Root())
		return doc.GenManTree(cmd.Root(), &doc.GenManHeader{Section: "1", Source: "healer " + a.Build.Version, Manual: "Healer"}, *dir)
	}
	return cmd
}

// asMarkdown prepares the help of all commands for package doc, which would otherwise reflow its lists and SQL.
func asMarkdown(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		asMarkdown(sub)
	}
	verbatim := func(text string) string { return "```\n" + strings.Trim(text, "\n") + "\n```\n" }
	cmd.Long, cmd.DisableAutoGenTag = verbatim(cmd.Long)+"# EXIT STATUS\n"+verbatim(exitWords(cmd)), true
}
