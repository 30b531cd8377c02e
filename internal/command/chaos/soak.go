package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"healer/chaos/fault"
	"healer/chaos/history"
	"healer/chaos/report"
	"healer/chaos/scenario"
	"healer/chaos/soak"
	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/lab/localpg"
	"healer/topology"
)

// soakFlags are the flags of soak and replay.
type soakFlags struct {
	// Drawing has the flags that are a field of it. Method drawing checks them, and adds the others.
	scenario.Drawing
	runs, trials   int
	seed           uint64
	nodes, majors  string
	output         string
	keep, agent    string
	budget, settle time.Duration
	dry            bool
}

// bothWriters is the value of --writers with which the runs take turns.
const bothWriters = "both"

// shared adds the flags that both commands have.
func (f *soakFlags) shared(cmd *cobra.Command) {
	fl := cmd.Flags()
	fl.StringVar(&f.keep, "keep", f.keep, "the `DIR`ectory for what failed")
	fl.IntVar(&f.trials, "reduce", f.trials, "shorten a failing schedule in at most this many `RUNS`; 0: do not")
	fl.StringVar(&f.agent, "agent", "", "the healer `PROGRAM` that the agents run, if not this one")
	fl.DurationVar(&f.settle, "settle", soak.DefaultLimits().Settle, "the `TIME` in which the cluster must be healthy again")
}

func soakCommand() *cobra.Command {
	f := soakFlags{runs: 10, seed: 1, nodes: "3..5", majors: "newest", keep: "healer-chaos", trials: 12}
	cmd := &cobra.Command{
		Use:   "soak",
		Short: "Inject random faults into a local test cluster, run after run",
		Long: strings.TrimSpace(`
Start a mesh of real PostgreSQL servers with an agent for each, and repeat this: clients
write, their tables are migrated, random faults hit servers, agents and links, and all
faults are undone. Checkers then compare what the clients saw, what the servers have, and
what Healer reported.

With --client, the clients are your own application. Its commands get the PG variables,
DATABASE_URL and HEALER_NODE, and connect as the database's owner. Each run then ends with
a verdict, and leaves a report below --keep.

A run that fails is kept in a directory below --keep, with its scenario, a shorter scenario
that still fails, logs, events and history. "healer chaos replay DIR/scenario.yaml" injects
the same faults again. The same seed gives the same scenario on machines that support the
same faults, although the timing of processes still differs.

As root, with /dev/net/tun, the agents get a network of their own that can lose packets,
and each server gets a file system of its own that can fill up. Otherwise these faults are
left out.

Exit codes: 0 no violation; 1 a run could not be carried out or checked; 2 a violation;
130 interrupted.`),
		Example: "  healer chaos soak --runs 5 --setup './manage.py migrate' --client ./load.sh --check ./invariants.sh\n" +
			"  healer chaos soak --runs 20 --seed 7\n  healer chaos soak --runs 300 --nodes 3..5 --pg 16,17,18 -o json >> chaos.jsonl",
		Args: cli.NoArgs,
	}
	fl := cmd.Flags()
	fl.IntVar(&f.runs, "runs", f.runs, "how many runs")
	fl.Uint64Var(&f.seed, "seed", f.seed, "the first run's seed; the others count on")
	fl.StringVar(&f.nodes, "nodes", f.nodes, "how many nodes: a number or a `RANGE` such as 3..5")
	fl.StringVar(&f.majors, "pg", f.majors, "PostgreSQL's major versions: newest, or some of `16,17,18,mixed`, of which each run draws one; mixed: each node its own")
	fl.StringVar(&f.Engine, "engine", fault.Native, "what replicates the nodes: `native|spock`; spock: on the servers whose directory of programs "+localpg.EnvSpockBinDir+" names")
	fl.StringVar(&f.Plot, "plot", f.Plot, "draw only this `PLOT`: "+strings.Join(scenario.Plots(), "|"))
	fl.BoolVar(&f.Verify, "verify", f.Verify, "agents compare rows all the time, and find those that are changed silently")
	fl.BoolVar(&f.Stalls, "stalls", f.Stalls, "in each run a link between live nodes stops: by a duplicate key, lost slot, cut route, hung walsender, lock or refused login")
	fl.BoolVar(&f.Failovers, "failovers", f.Failovers, "in each run a lagging standby is promoted or a backup restored, under clients with serial and foreign keys")
	fl.BoolVar(&f.HandsOff, "hands-off", f.HandsOff, "agents have that profile, and an application updates, upserts and creates the same rows on all nodes; "+
		"on Spock, delta-apply balances")
	fl.BoolVar(&f.Deploys, "deploys", f.Deploys, "as --hands-off, and the application's releases migrate one node around the faults, with ddl_triggers; "+
		"with --roaming, they migrate its tables")
	fl.BoolVar(&f.Primary, "primary", f.Primary, "clients write only through HAProxy's port of the primary, and must see one server while the role moves")
	fl.BoolVar(&f.Roaming, "roaming", f.Roaming,
		"clients hand rows from node to node, tenants leave failed nodes, and all nodes must end as one server would")
	fl.StringVar(&f.Writers, "writers", bothWriters, "with --primary or --client, that key of the agents' file: `all|primary|both`; both: the runs take turns; "+
		"with --client the default is all")
	fl.StringVar(&f.Commit, "commit", string(config.CommitLocal), "with --primary, --roaming or --client, that key of the agents' file: `local|quorum`; quorum: no acknowledged commit may be lost")
	fl.BoolVar(&f.Absences, "absences", f.Absences, "with --primary, a host stays away until its slots are given up, or comes back empty")
	fl.BoolVar(&f.Overlaps, "overlaps", f.Overlaps, "with --primary and --commit quorum, faults overlap, some clients list all hosts, and no person may be needed")
	fl.DurationVar(&f.Lasting, "lasting", f.Lasting, "with --primary, each run lasts this `TIME` on one cluster, has faults of all kinds, and reports what the agents use")
	fl.DurationVar(&f.Every, "every", 3*time.Minute, "with --lasting, the `TIME` from one fault to the next")
	fl.StringVar(&f.Application.Client, "client", "", "try your own application: this shell `COMMAND` writes, beside each node or on the primary")
	fl.StringVar(&f.Application.Setup, "setup", "", "with --client, the `COMMAND` that creates its tables, once in each run")
	fl.StringVar(&f.Application.Check, "check", "", "with --client, a `COMMAND` that must exit 0 on each node at the end")
	f.shared(cmd)
	fl.DurationVar(&f.budget, "for", f.budget, "begin no run after this `TIME`")
	fl.BoolVar(&f.dry, "dry-run", f.dry, "show the scenarios that would be run, and start nothing")
	cli.OutputFlag(cmd, &f.output).Usage += "; json: one line for each run, all else to standard error"
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if f.Application.Client != "" && !fl.Changed("writers") {
			f.Writers = "all"
		}
		if f.Application.Client != "" && !fl.Changed("reduce") {
			f.trials = 0
		}
		d, err := f.drawing()
		if err := errors.Join(err, checkPresets(fl)); err != nil {
			return cli.Usage(cmd, err)
		}
		if f.dry {
			return showDraws(cmd.OutOrStdout(), d, f)
		}
		return f.run(cmd, d)
	}
	return cmd
}

func showDraws(w io.Writer, d scenario.Drawing, f soakFlags) error {
	for i := range f.runs {
		b, err := d.Draw(f.seed + uint64(i)).Marshal()
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintf(w, "---\n%s", b); err != nil {
			return err
		}
	}
	return nil
}

// options are the options of a soak.
func (f soakFlags) options(cmd *cobra.Command) (soak.Options, error) {
	limits := soak.DefaultLimits()
	limits.Settle = f.settle
	if f.settle <= 0 {
		return soak.Options{}, cli.Usage(cmd, fmt.Errorf("--settle %s: use a duration above zero", f.settle))
	}
	program, err := f.program()
	return soak.Options{
		Runs: f.runs, Seed: f.seed, Budget: f.budget, Program: program, Keep: f.keep, Trials: f.trials,
		Limits: limits, Out: cmd.ErrOrStderr(), Told: func(l report.Result) error { return writeResult(cmd, f.output, l) },
	}, err
}

// program returns the executable of the agents.
func (f soakFlags) program() (string, error) {
	if f.agent == "" {
		return os.Executable()
	}
	path, err := exec.LookPath(f.agent)
	if err != nil {
		return "", fmt.Errorf("--agent %q: give the path of a healer executable: %w", f.agent, err)
	}
	return filepath.Abs(path)
}

func (f soakFlags) run(cmd *cobra.Command, d scenario.Drawing) error {
	o, err := f.options(cmd)
	if err != nil {
		return err
	}
	o.Drawing = d
	var longest report.Result
	o.Told = func(l report.Result) error {
		if l.PauseMS > longest.PauseMS {
			longest = l
		}
		return writeResult(cmd, f.output, l)
	}
	ctx, stop := untilSignal(cmd.Context())
	defer stop()
	t, err := soak.Soak(ctx, o)
	if summary := cmd.OutOrStdout(); t.Runs > 0 {
		if f.output == "json" {
			summary = cmd.ErrOrStderr()
		}
		fmt.Fprintf(summary, "a person was needed in %d of %d runs\n", t.NeedPerson, t.Runs)
		if f.Overlaps || t.Rebuilt > 0 {
			fmt.Fprintf(summary, "agents rebuilt a node in %d of %d runs\n", t.Rebuilt, t.Runs)
		}
		if longest.PauseMS > 0 {
			fmt.Fprintf(summary, "the longest time without a write was %d ms, in %s\n", longest.PauseMS, longest.Name)
		}
	}
	needsNobody := f.Overlaps || f.Roaming && !f.Deploys
	switch {
	case ctx.Err() != nil:
		return interrupted()
	case err != nil:
		return err
	case t.Violated > 0:
		return violated("%d of %d runs have violations; see %s", t.Violated, t.Runs, f.keep)
	case needsNobody && t.NeedPerson > 0:
		return violated("%d of %d runs needed a person; see %s", t.NeedPerson, t.Runs, f.keep)
	case t.Troubled > 0:
		return fmt.Errorf("%d of %d test runs ended with an error, so they neither passed nor failed; their logs are in directory %s", t.Troubled, t.Runs, f.keep)
	}
	if f.output == "table" {
		fmt.Fprintf(cmd.OutOrStdout(), "%d runs, no violation\n", t.Runs)
	}
	return nil
}

// untilSignal returns a context that also ends at a signal. The first signal heals every fault and
// ends the command; a second one has the system's default effect.
func untilSignal(parent context.Context) (context.Context, context.CancelFunc) {
	return signal.NotifyContext(parent, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
}

// writeResult writes the result of a run.
func writeResult(cmd *cobra.Command, output string, l report.Result) error {
	if output == "json" {
		return json.NewEncoder(cmd.OutOrStdout()).Encode(l)
	}
	w := cmd.OutOrStdout()
	said := "ok"
	switch {
	case len(l.Violations) > 0:
		said = fmt.Sprintf("%d VIOLATIONS", len(l.Violations))
	case l.Trouble != "":
		said = "not judged"
	case len(l.NeedsPerson) > 0:
		said = "no violation"
	}
	if l.Application != nil {
		fmt.Fprintf(w, "%s: %s; %d nodes, PostgreSQL %s, writers: %s, commit: %s; faults: %s\n",
			l.Name, said, l.Nodes, l.PostgreSQL(), l.Writers, l.Commit, strings.Join(l.Faults, " "))
		for _, line := range l.Application.Lines() {
			fmt.Fprintf(w, "  %s: %s\n", line[0], line[1])
		}
		return explain(w, l)
	}
	fmt.Fprintf(w, "%s: %s; %d nodes, PostgreSQL %s, %d transactions, RTO %.0f ms, took %s: %s\n", l.Name, said, l.Nodes, l.PostgreSQL(),
		l.Transactions, l.RTOMS, (time.Duration(l.TookMS) * time.Millisecond).Round(100*time.Millisecond), strings.Join(l.Faults, " "))
	if l.Writers != "" {
		fmt.Fprintf(w, "  writers: %s; the role moved %d times, and left %d acknowledged transactions unsent; the longest pause was %d ms\n",
			l.Writers, l.Moves, l.Unsent, l.PauseMS)
	}
	if l.HealthyMS > 0 {
		fmt.Fprintf(w, "  commit: %s; %d acknowledged writes, %d handovers, %d moves of tenants; ",
			l.Commit, l.Acknowledged, l.Handovers, l.Moves)
		fmt.Fprintf(w, "waited %d ms for health after the last fault\n", l.HealthyMS)
	} else if l.Commit != "" {
		fmt.Fprintf(w, "  commit: %s; of %d acknowledged writes %d are lost\n", l.Commit, l.Acknowledged, l.Lost)
	}
	if l.Releases+l.Retries > 0 {
		fmt.Fprintf(w, "  %d releases, %d retries; %d late writes, %d of them by a fenced node\n",
			l.Releases, l.Retries, l.LateWrites, l.Unsent)
	}
	if len(l.Skipped) > 0 {
		fmt.Fprintf(w, "  %d of its faults were not made\n", len(l.Skipped))
	}
	if len(l.Rebuilt) > 0 {
		fmt.Fprintf(w, "  agents rebuilt %s\n", strings.Join(l.Rebuilt, ", "))
	}
	writeUsage(w, "before", l.UsedBefore)
	writeUsage(w, "after", l.UsedAfter)
	return explain(w, l)
}

func writeUsage(w io.Writer, when string, all []history.Usage) {
	for _, u := range all {
		fmt.Fprintf(w, "  %s, %s: agent up for %d s, %s of memory, %d goroutines, %s on disk; server with %d sessions of agents, %s of WAL in slots\n",
			when, u.Node, u.UptimeS, topology.SizeText(u.MemoryBytes), u.Goroutines, topology.SizeText(u.DiskBytes), u.Sessions, topology.SizeText(u.SlotBytes))
	}
}

func explain(w io.Writer, l report.Result) error {
	for _, v := range l.Violations {
		fmt.Fprintf(w, "  %s: %s\n", v.Checker, v.Detail)
	}
	if l.Trouble != "" {
		fmt.Fprintf(w, "  not judged: %s\n", l.Trouble)
	}
	if len(l.NeedsPerson) > 0 {
		fmt.Fprintf(w, "  needs a person: %s\n", strings.Join(l.NeedsPerson, ", "))
	}
	for _, d := range l.Decisions {
		fmt.Fprintf(w, "  needed a person: %s of %s, decided for %s\n", d.Code, d.Node, d.For)
	}
	if l.Kept != "" {
		fmt.Fprintf(w, "  kept in %s; begin with report.html\n", l.Kept)
	}
	return nil
}

func replayCommand() *cobra.Command {
	f := soakFlags{keep: "healer-chaos"}
	times := 1
	cmd := &cobra.Command{
		Use:   "replay FILE",
		Short: "Run one scenario on a local test cluster",
		Long: strings.TrimSpace(`
Run one scenario on a temporary cluster on this machine. The scenario is a file that soak
has kept or that you have written; chaos/scenarios/README.md describes the format. If the file
has an application's commands, they are shown first, and you are asked.

Exit codes: as for healer chaos soak.`),
		Example: "  healer chaos replay healer-chaos/seed-7/reduced.yaml --times 5",
		Args:    cobra.ExactArgs(1),
	}
	fl := cmd.Flags()
	fl.IntVar(&times, "times", times, "how often to run it")
	f.shared(cmd)
	fl.BoolVar(&f.dry, "dry-run", f.dry, "check the file, and start nothing")
	yes := fl.Bool("yes", false, "run the commands of the file's application without asking")
	cli.OutputFlag(cmd, &f.output)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		s, err := scenario.Load(args[0])
		if err != nil {
			return err
		}
		if f.dry {
			fmt.Fprintf(cmd.OutOrStdout(), "%s is valid: %d faults on %d nodes\n", args[0], len(s.Schedule), s.Nodes)
			s.Application.Show(cmd.OutOrStdout())
			return nil
		}
		if s.Application.Given() && !*yes {
			means := "The scenario " + s.Name + " runs these commands on this machine, with your rights."
			if err := cli.Confirm(cmd, s.Name, means, s.Application.Show); err != nil {
				return err
			}
		}
		return f.replay(cmd, s, times)
	}
	return cmd
}

func (f soakFlags) replay(cmd *cobra.Command, s *scenario.Scenario, times int) error {
	o, err := f.options(cmd)
	if err != nil {
		return err
	}
	ctx, stop := untilSignal(cmd.Context())
	defer stop()
	broken := 0
	for range times {
		l, err := soak.Play(ctx, o, s)
		if ctx.Err() != nil {
			return interrupted()
		}
		if err != nil {
			return err
		}
		if l.Trouble != "" {
			return fmt.Errorf("the test run of scenario %s ended with an error, so it neither passed nor failed: %s", s.Name, l.Trouble)
		}
		broken += len(l.Violations)
	}
	if broken > 0 {
		return violated("%s has %d violations", s.Name, broken)
	}
	return nil
}
