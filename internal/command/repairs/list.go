package repairs

import (
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/saved"
	"healer/topology"
)

func listCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list", Short: "List the repairs that can be undone, and those that need approval", Args: cli.NoArgs,
		Example: "  healer repairs list --config healer.yaml",
		Long: strings.TrimSpace(`
List the repairs whose replaced rows are saved, newest first: those on this host that you
can read, and the latest 200 of each agent on another host. Repairs that are waiting for
approval are listed after them.`),
	}
	f := flagsOf(cmd, check)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		c, err := cli.LoadConfig(cmd, *f.file, f.check)
		if err != nil {
			return err
		}
		return f.write(cmd.OutOrStdout(), f.list(cmd.Context(), c))
	}
	return cmd
}

// listed is the result of `healer repairs list`.
type listed struct {
	Repairs []topology.Repair     `json:"repairs"`
	Held    []topology.HeldRepair `json:"held"`
	// Problems say why there may be more.
	Problems []string `json:"problems,omitempty"`
}

func (f *flags) list(ctx context.Context, c *config.Config) listed {
	l, dirs := listed{Repairs: []topology.Repair{}, Held: []topology.HeldRepair{}}, f.dirs(c)
	for _, agent := range ask(ctx, c, "") {
		l.Repairs, l.Held = append(l.Repairs, agent.Repairs...), append(l.Held, agent.Held...)
		if agent.Problem != "" {
			l.Problems = append(l.Problems, agent.Problem)
		}
		if dir := repairs.AgentDir(agent.DataDir); agent.DataDir != "" && !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	for _, dir := range dirs {
		here, err := saved.List(dir, math.MaxInt)
		l.Repairs = append(l.Repairs, slices.DeleteFunc(here, func(r topology.Repair) bool { return r.Cluster != c.Cluster })...)
		if err != nil {
			l.Problems = append(l.Problems, err.Error())
		}
	}
	slices.SortFunc(l.Repairs, func(a, b topology.Repair) int { return b.At.Compare(a.At) })
	l.Repairs = slices.CompactFunc(l.Repairs, func(a, b topology.Repair) bool { return a.ID == b.ID })
	slices.SortFunc(l.Held, func(a, b topology.HeldRepair) int { return strings.Compare(a.ID, b.ID) })
	l.Held = slices.CompactFunc(l.Held, func(a, b topology.HeldRepair) bool { return a.ID == b.ID })
	return l
}

func (l listed) table(w io.Writer) {
	var t cli.Table
	t.Row("ID", "AT", "WORK", "BY", "HOST", "VERSIONS")
	for _, r := range l.Repairs {
		t.Row(r.ID, r.At.Format(time.RFC3339), work(r), by(r), r.Host, r.Versions)
	}
	if len(l.Repairs) == 0 {
		fmt.Fprintln(w, "no saved rows were found")
	} else {
		fmt.Fprint(w, &t)
	}
	for _, h := range l.Held {
		fmt.Fprintf(w, "\nheld since %s: %s\n  %s\n", h.Since.Format(time.RFC3339), h.Why, h.Remedy)
	}
	for _, p := range l.Problems {
		fmt.Fprintln(w, "there may be more:", p)
	}
}

func work(r topology.Repair) string {
	if r.Node == "" {
		return r.Work
	}
	return r.Work + " of " + r.Node
}

func by(r topology.Repair) string {
	if r.Agent == "" {
		return "an operator"
	}
	return "the agent of " + r.Agent
}
