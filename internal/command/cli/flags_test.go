package cli_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"healer/internal/command/cli"
)

func TestTheFileIsFound(t *testing.T) {
	t.Parallel()
	installed := filepath.Join(t.TempDir(), "installed.yaml")
	if err := os.WriteFile(installed, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ installed, env, flags, want string }{
		{installed, "", "", "installed.yaml: the file is empty"},
		{installed, "HEALER_CONFIG=env.yaml", "", "env.yaml: cannot be read"},
		{installed, "HEALER_CONFIG=env.yaml", "--config flag.yaml", "flag.yaml: cannot be read"},
		{installed, "HEALER_CONFIG=", "", "needs --config FILE"},
		{installed, "", "--config=", "needs --config FILE"},
		{installed + ".none", "", "", "needs --config FILE"},
	} {
		var said strings.Builder
		app := cli.App{Stdout: &said, Stderr: &said, DefaultConfig: c.installed, Environ: []string{c.env}}
		app.Run(t.Context(), strings.Fields("config check "+c.flags))
		if !strings.Contains(said.String(), c.want) {
			t.Errorf("%+v: %s", c, &said)
		}
	}
}
