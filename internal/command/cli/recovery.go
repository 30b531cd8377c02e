package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"healer/api"
)

// lastRecovery stands for the id of the recovery that began last.
const lastRecovery = "last"

func (a App) recoveryCommand() *cobra.Command {
	cmd := Parent("recovery", "Show, approve, cancel, retry or run recoveries", subcommand)
	cmd.AddCommand(
		a.recoveryHistoryCommand(), a.recoveryShowCommand(),
		a.approveCommand(), a.cancelCommand(), a.ackCommand(),
	)
	cmd.AddCommand(a.RecoveryCommands...)
	return cmd
}

// journals is the JSON result of both commands.
type journals struct {
	// Agents has one entry for each agent asked.
	Agents []answer `json:"agents"`
	// Runs are the runs of all agents, each once, oldest first.
	Runs []api.Run `json:"runs"`
}

// add adds a run as an agent reports it. Every agent reports all runs; the one that made it has the
// most details.
func (j *journals) add(r api.Run, agent string) {
	i := slices.IndexFunc(j.Runs, func(o api.Run) bool { return o.Run == r.Run })
	switch {
	case i < 0:
		j.Runs = append(j.Runs, r)
	case agent == r.Agent:
		j.Runs[i] = r
	}
}

// recoveryFlags are the flags for the agents to ask and for the output.
type recoveryFlags struct {
	file, node, addr *string
	out              *string
	limit            *time.Duration
}

func recoveryFlagsOf(cmd *cobra.Command) recoveryFlags {
	return recoveryFlags{
		file: ConfigFlag(cmd), out: outputFlag(cmd, asHTML),
		node:  cmd.Flags().StringP("node", "n", "", "ask the agent of this node only"),
		addr:  AgentFlags(cmd, "ask"),
		limit: cmd.Flags().Duration("timeout", 5*time.Second, "how long to wait for the agents"),
	}
}

func (a App) recoveryHistoryCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "history [--node NAME | --api HOST:PORT]",
		Short:   "List past runs of recoveries and other plans",
		Example: "  healer recovery history --config healer.yaml",
		Args:    NoArgs,
	}
	f := recoveryFlagsOf(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return a.recoveries(cmd, f, "", a.historyTable)
	}
	return cmd
}

func (a App) recoveryShowCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "show ID [--node NAME | --api HOST:PORT]",
		Short:   "Show one recovery step by step, with its conflicts",
		Example: "  healer recovery show last --config healer.yaml\n  healer recovery show last --config healer.yaml -o html > recovery.html",
		Long: strings.TrimSpace(`
Show a recovery step by step, with its figures and how each conflict was resolved. Name it
by its ID, by the ID of one of its runs, or as "last". All agents are asked: each knows
every run, but has the most details about its own.

All conflicts are counted, and the first 1,000 of each run are listed.

-o html writes a self-contained page with a timeline.`),
		Args: OneArg("the ID of one recovery, or " + quote(lastRecovery)),
	}
	f := recoveryFlagsOf(cmd)
	most := cmd.Flags().Int("conflicts", 20, "how many conflicts of each run the table lists")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return a.recoveries(cmd, f, args[0], func(cmd *cobra.Command, j journals) error {
			return a.recoveryTable(cmd, j, max(*most, 0))
		})
	}
	return cmd
}

// recoveries asks the agents, and shows the result.
func (a App) recoveries(cmd *cobra.Command, f recoveryFlags, id string, table func(*cobra.Command, journals) error) error {
	agents, err := a.agents(cmd, *f.file, *f.node, *f.addr)
	if err != nil {
		return err
	}
	client, err := AgentClient(cmd, a.CheckDSN)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), *f.limit)
	defer cancel()
	if id == lastRecovery {
		id, err = last(ctx, client, slices.Clone(agents))
		if err != nil {
			return err
		}
	}
	j := askRuns(ctx, client, agents, id)
	switch {
	case silent(j.Agents):
		return noAnswer(j.Agents)
	case id != "" && len(j.Runs) == 0:
		return &hinted{
			code: exitError, err: fmt.Errorf("none of the reachable agents has a record of recovery or run %s", quote(id)),
			hint: "see `healer recovery history`",
		}
	case *f.out == asJSON:
		return WriteJSON(cmd.OutOrStdout(), j)
	case *f.out == asHTML:
		return j.html(cmd.OutOrStdout())
	default:
		return table(cmd, j)
	}
}

// last returns the id of the recovery that began last.
func last(ctx context.Context, client *http.Client, agents []answer) (string, error) {
	j := askRuns(ctx, client, agents, "")
	switch {
	case silent(j.Agents):
		return "", noAnswer(j.Agents)
	case len(j.Runs) == 0:
		return "", errors.New("none of the reachable agents has a record of a recovery")
	default:
		return j.Runs[len(j.Runs)-1].ID, nil
	}
}

func silent(agents []answer) bool {
	return !slices.ContainsFunc(agents, func(g answer) bool { return g.Error == "" })
}

// askRuns asks all agents in parallel.
func askRuns(ctx context.Context, client *http.Client, agents []answer, id string) journals {
	found := make([]api.Runs, len(agents))
	var wg sync.WaitGroup
	for i := range agents {
		wg.Go(func() {
			var err error
			found[i], err = api.FetchRecoveries(ctx, client, agents[i].API, id)
			if err != nil {
				agents[i].Error = reason(err)
			}
		})
	}
	wg.Wait()
	j := journals{Agents: agents, Runs: []api.Run{}}
	for i, f := range found {
		if agents[i].Error == "" && f.Problem != "" {
			// The runs that could be read are shown as well.
			agents[i].Problem = f.Problem
		}
		for _, r := range f.Runs {
			j.add(r, f.Agent)
		}
	}
	slices.SortStableFunc(j.Runs, func(a, b api.Run) int { return a.Started.Compare(b.Started) })
	return j
}
