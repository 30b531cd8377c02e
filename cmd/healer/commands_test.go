package main

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
)

var rewrite = flag.Bool("rewrite", false, "write docs/reference/commands.md from the commands")

const commandsIntro = `# Commands

<!-- Generated from the commands: go test ./cmd/healer -run TestCommandsPage -args -rewrite -->

This page has the text of ~healer COMMAND --help~ for every command. [Operations](../operating/operations.md) shows which ones you need day to day.

Commands find the [configuration file](configuration.md) through ~--config~, ~HEALER_CONFIG~ or ~/etc/healer/healer.yaml~.
Unless a command says otherwise, it exits with 0 when it is done, 1 when it has failed or refused, and 64 on wrong usage.
~healer completion SHELL~ prints a completion script, and ~healer man --dir DIR~ writes manual pages.
`

func TestEveryCommandHasAGroup(t *testing.T) {
	for _, cmd := range newApp().Root().Commands() {
		if cmd.GroupID == "" && !cmd.Hidden && cmd.Name() != "version" {
			t.Errorf("healer --help lists %s under no task: add it to groupByTask", cmd.Name())
		}
	}
}

// TestCommandsPage checks that docs/reference/commands.md is what the commands say about themselves.
func TestCommandsPage(t *testing.T) {
	const path = "../../docs/reference/commands.md"
	want := commandsPage(newApp().Root())
	if *rewrite {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(got), want); diff != "" {
		t.Errorf("docs/reference/commands.md is out of date; run this test with -args -rewrite:\n%s", diff)
	}
}

// commandsPage has an overview of the commands by task, and then the help of each.
func commandsPage(root *cobra.Command) string {
	overview, details := strings.ReplaceAll(commandsIntro, "~", "`"), "\n## Reference\n"
	for _, group := range append(slices.Clone(root.Groups()), &cobra.Group{Title: "Other"}) {
		overview += "\n## " + strings.TrimSuffix(group.Title, ":") + "\n\n| command | purpose |\n|---|---|\n"
		for _, top := range root.Commands() {
			if top.GroupID != group.ID {
				continue
			}
			for _, cmd := range leaves(top) {
				name := cmd.CommandPath()
				overview += fmt.Sprintf("| [`%s`](#%s) | %s |\n", name, strings.ReplaceAll(name, " ", "-"), cmd.Short)
				details += commandSection(cmd)
			}
		}
	}
	return overview + details
}

// leaves returns the visible commands below cmd that have no subcommands, or else cmd itself.
func leaves(cmd *cobra.Command) (out []*cobra.Command) {
	if !cmd.HasSubCommands() && !cmd.Hidden {
		return []*cobra.Command{cmd}
	}
	for _, sub := range cmd.Commands() {
		out = append(out, leaves(sub)...)
	}
	return out
}

func commandSection(cmd *cobra.Command) string {
	parts := []string{cmd.UseLine(), strings.TrimSpace(cmd.Long), "Examples:\n" + cmd.Example}
	if cmd.HasAvailableFlags() {
		parts = append(parts, "Flags:\n"+cmd.Flags().FlagUsagesWrapped(120))
	}
	return fmt.Sprintf("\n### %s\n\n```text\n%s\n```\n", cmd.CommandPath(), strings.TrimSpace(strings.Join(parts, "\n\n")))
}
