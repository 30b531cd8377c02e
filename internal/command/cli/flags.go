package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/setup/hostfiles"
)

// ConfigFlag adds --config to a command that needs it.
func ConfigFlag(cmd *cobra.Command) *string {
	return cmd.Flags().StringP("config", "c", "", "the configuration `FILE`; default HEALER_CONFIG, then "+hostfiles.Installed)
}

// findConfig fills in --config if the command line names neither a file nor an agent. An empty --config or
// HEALER_CONFIG names no file: a script with an unset variable must not act on this host's cluster.
func (a App) findConfig(cmd *cobra.Command) {
	flags := cmd.Flags()
	if flags.Lookup("config") == nil || flags.Changed("config") || flags.Changed("api") {
		return
	}
	path := a.DefaultConfig
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		path = ""
	}
	for _, e := range a.Environ {
		if named, ok := strings.CutPrefix(e, "HEALER_CONFIG="); ok {
			path = named
		}
	}
	_ = flags.Set("config", path) // any string is valid
}

// NoConfig is the error of a command that has found no cluster's file.
func NoConfig(cmd *cobra.Command) error {
	needs := "--config FILE"
	if cmd.Flags().Lookup("api") != nil {
		needs += " or --api HOST:PORT"
	}
	return Usage(cmd, fmt.Errorf("%s needs %s, or a configuration file in HEALER_CONFIG or at %s", quote(cmd.CommandPath()), needs, hostfiles.Installed))
}

// LoadConfig loads the file in --config. A command can return its errors as they are.
func LoadConfig(cmd *cobra.Command, path string, check config.DSNCheck) (*config.Config, error) {
	if path == "" {
		return nil, NoConfig(cmd)
	}
	return config.Load(path, check)
}
