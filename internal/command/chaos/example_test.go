package chaos_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"healer/internal/lab/localcluster/agenttest"
	"healer/internal/lab/localpg/pgtest"
)

// TestExample runs examples/pgbench/trial.sh as a user does.
func TestExample(t *testing.T) {
	pgtest.Exhaustive(t)
	program := filepath.Join(t.TempDir(), "healer")
	if err := agenttest.Build(program); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name  string
		flags []string
		code  int
		// says is in the output, and for a run that was judged also in its report.
		says string
	}{
		{"one writer", []string{"--writers", "primary", "--commit", "quorum"}, 0, `n1 yes, n2 yes, n3 yes`},
		{"several writers", nil, 2, `writes to .*pgbench_\w+ conflict`},
		{"a client that fails", []string{"--client", "psql -Xc 'TABLE nonesuch'"}, 1, `\| ERROR: +relation "nonesuch"`},
		{"no writes", []string{"--client", "psql -Xc 'TABLE pgbench_branches'; sleep 1"}, 1, `changed no row`},
	} {
		t.Run(c.name, func(t *testing.T) {
			keep := t.TempDir()
			cmd := exec.CommandContext(t.Context(), "../../../examples/pgbench/trial.sh", append(c.flags, "--keep", keep)...)
			cmd.Env = append(os.Environ(), "HEALER="+program)
			out, err := cmd.CombinedOutput()
			says := regexp.MustCompile(c.says)
			if cmd.ProcessState.ExitCode() != c.code || !says.Match(out) {
				t.Fatalf("%v, want exit code %d and %s:\n%s", err, c.code, says, out)
			}
			page, err := os.ReadFile(filepath.Join(keep, "trial-1", "report.html"))
			if c.code != 1 && !says.Match(page) {
				t.Errorf("the report lacks %s: %v", says, err)
			}
			if c.code == 2 {
				repairs, err := filepath.Glob(filepath.Join(keep, "trial-1", "saved", "n?", "repairs", "*"))
				if len(repairs) == 0 {
					t.Errorf("the rows that lost their conflicts were not kept: %v", err)
				}
			}
		})
	}
}
