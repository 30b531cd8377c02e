package bench

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"strings"

	"healer/internal/build"
	"healer/internal/lab/localpg"
)

// Setup says what the figures of a result file were measured with.
type Setup struct {
	// Version and Commit are Healer's. Modified is true if its source had uncommitted changes.
	Version  string `json:"version,omitempty"`
	Commit   string `json:"commit"`
	Modified bool   `json:"modified,omitempty"`
	// Configurations has the settings of each kind of cluster that had agents.
	Configurations []string `json:"configurations,omitempty"`
	// Args are the bench's own.
	Args       []string `json:"args,omitempty"`
	PostgreSQL string   `json:"postgresql"`
	Cores      int      `json:"cores"`
	// Load is how many of the cores were busy just before the bench began.
	Load float64 `json:"load"`
}

// Describe is called before a bench starts anything, and takes a second. An empty program means that Healer's code runs
// in the bench itself. Major is as for localpg.Find.
func Describe(ctx context.Context, args []string, program string, major int, configurations ...string) (Setup, error) {
	servers, err := localpg.Find(major)
	if err != nil {
		return Setup{}, err
	}
	healer, err := version(ctx, program)
	if err != nil {
		return Setup{}, err
	}
	// `go run` records no commit, and `go build` takes a new result file for a modification.
	head, noHead := git(ctx, "rev-parse", "HEAD")
	changed, noStatus := git(ctx, "status", "--porcelain", "--", "*.go", "*.sql", "go.mod")
	load, err := busyCores(ctx)
	return Setup{
		Version: healer.Version, Commit: cmp.Or(healer.Revision, head), Modified: changed != "",
		Configurations: configurations, Args: args, PostgreSQL: servers.Version, Cores: runtime.NumCPU(), Load: load,
	}, errors.Join(noHead, noStatus, err)
}

func version(ctx context.Context, program string) (info build.Info, _ error) {
	if program == "" {
		return build.Read(""), nil
	}
	said, err := exec.CommandContext(ctx, program, "version", "-o", "json").Output()
	if err != nil {
		return info, fmt.Errorf("the program to measure, which make build makes: %w", err)
	}
	err = json.Unmarshal(said, &info)
	return info, err
}

func git(ctx context.Context, args ...string) (string, error) {
	said, err := exec.CommandContext(ctx, "git", args...).Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: results name their commit, so run this in a clone", args[0], err)
	}
	return strings.TrimSpace(string(said)), nil
}

// Caption is the line below a published table.
func (s Setup) Caption() string {
	healer := fmt.Sprintf("%s at `%.8s`", strings.TrimSpace("Healer "+s.Version), s.Commit)
	if s.Modified {
		healer += " with changes"
	}
	return fmt.Sprintf("\n*%s, PostgreSQL %s, %d cores.*\n", healer, s.PostgreSQL, s.Cores)
}
