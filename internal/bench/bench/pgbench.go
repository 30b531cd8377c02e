package bench

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"healer/internal/lab/localpg"
)

// Pgbench runs a server's own pgbench on it, and returns the transactions a second. An empty script means the default.
func Pgbench(ctx context.Context, s *localpg.Server, script string, args ...string) (float64, error) {
	bin, err := localpg.Value[string](ctx, s, "select setting from pg_config where name = 'BINDIR'")
	if err != nil {
		return 0, err
	}
	fixed := []string{"-n", "-M", "prepared"}
	if script != "" {
		fixed = append(fixed, "-f", "-")
	}
	cmd := exec.CommandContext(ctx, filepath.Join(bin, "pgbench"), slices.Concat(fixed, args, []string{s.DSN()})...)
	cmd.Stdin = strings.NewReader(script)
	said, err := cmd.CombinedOutput()
	tps := regexp.MustCompile(`(?m)^tps = ([\d.]+)`).FindSubmatch(said)
	if err != nil || tps == nil {
		return 0, errors.Join(err, fmt.Errorf("pgbench: %s", said))
	}
	return strconv.ParseFloat(string(tps[1]), 64)
}
