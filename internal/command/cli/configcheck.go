package cli

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/setup/hostfiles"
)

func (a App) configCommand() *cobra.Command {
	cmd := Parent("config", "Check the configuration file, or print one for HAProxy", subcommand)
	cmd.AddCommand(a.configCheckCommand(), a.haproxyCommand())
	return cmd
}

// checked is the result of a check for programs.
type checked struct {
	File     string           `json:"file"`
	OK       bool             `json:"ok"`
	Cluster  string           `json:"cluster,omitempty"`
	Nodes    []string         `json:"nodes,omitempty"`
	Problems []config.Problem `json:"problems"`
}

func (a App) configCheckCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "check",
		Short:   "Report everything that is wrong with the configuration file, without connecting",
		Example: "  healer config check --config healer.yaml",
		Long: "Report everything that is wrong with the configuration file, without connecting.\n" +
			"Exits 0 when an agent would start with it, 1 when it would not.",
		Args: NoArgs,
	}
	file, out := ConfigFlag(cmd), outputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		c, err := LoadConfig(cmd, *file, a.CheckDSN)
		if err == nil {
			err = missingSecrets(*file, c)
		}
		var bad *config.Error
		switch w := cmd.OutOrStdout(); {
		case errors.As(err, &bad) && *out == asJSON:
			if err := WriteJSON(w, checked{File: *file, Problems: bad.Problems}); err != nil {
				return err
			}
			return &Exit{Code: exitError}
		case err != nil:
			return err
		case *out == asJSON:
			return WriteJSON(w, checked{File: *file, OK: true, Cluster: c.Cluster, Nodes: c.Names(), Problems: []config.Problem{}})
		default:
			return summarise(w, *file, c)
		}
	}
	return cmd
}

// missingSecrets finds the hooks whose secret is not on this machine.
func missingSecrets(file string, c *config.Config) error {
	var problems []config.Problem
	for i, h := range c.Hooks {
		if h.SecretFile == "" {
			continue
		}
		if _, _, err := hostfiles.HookSecret(h.SecretFile, c.Cluster, file, filepath.Dir(hostfiles.Installed)); err != nil {
			problems = append(problems, config.Problem{
				File: file, Field: fmt.Sprintf("hooks[%d].secret_file", i), Message: err.Error(),
				Remedy: "create the file, readable only by the agent's user: docs/reference/configuration.md#hooks",
			})
		}
	}
	if problems == nil {
		return nil
	}
	return &config.Error{Problems: problems}
}

// summarise describes the file in one line.
func summarise(w io.Writer, file string, c *config.Config) error {
	rest := "NATS embedded"
	if !c.EmbeddedNATS() {
		rest = "NATS external"
	}
	if c.Writers == config.WritersPrimary {
		rest += ", writers primary"
	}
	members := strings.Join(c.Names(), ", ")
	if len(c.Witnesses) > 0 {
		members += "; witnesses " + strings.Join(c.WitnessNames(), ", ")
	}
	_, err := fmt.Fprintf(w, "%s: ok: cluster %s, %d nodes (%s), engine %s, mode %s, quorum %s, %s\n",
		file, c.Cluster, len(c.Nodes), members, c.Engine, c.Mode, c.Detection.Quorum, rest)
	return err
}
