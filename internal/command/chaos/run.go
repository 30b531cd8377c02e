package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/api"
	"healer/chaos/scenario"
	"healer/chaos/soak"
	"healer/config"
	"healer/events"
	"healer/events/natsbus"
	"healer/internal/command/cli"
	"healer/internal/command/reach"
	"healer/internal/lab/localcluster"
	"healer/internal/setup/broker"
)

// runFlags are the flags of `healer chaos run`.
type runFlags struct {
	config, confirm, output string
	settle                  time.Duration
	dry                     bool
}

func runCommand(check config.DSNCheck) *cobra.Command {
	f := runFlags{settle: 5 * time.Minute}
	cmd := &cobra.Command{
		Use:   "run FILE --confirm CLUSTER",
		Short: "Inject the faults of a scenario into your staging cluster",
		Long: strings.TrimSpace(`
Inject the faults of a scenario into a running cluster, and undo them. A scenario can
terminate sessions, disable subscriptions, cut links that pass through its proxies, and
stop servers or hosts with your own programs. The command then waits until the agents
report a healthy cluster and the expected events have arrived. It neither writes nor
compares your tables: run "healer verify" afterwards.

This breaks the cluster for a while, so use it in staging. --confirm must repeat the name
of the cluster. Every fault is undone when its time is over, at the end, and on Ctrl-C or
SIGTERM; only SIGKILL leaves faults in place.

The role in each node's dsn needs the privileges for the faults: pg_signal_backend to
terminate sessions, and ownership of a subscription to disable it.

Exit codes: 0 every fault was injected and undone, and the cluster is healthy; 1 a fault
was not injected or not undone; 2 the cluster did not become healthy, or an expectation of
the scenario was not met; 64 wrong usage; 130 interrupted, and every fault was undone.`),
		Example: "  healer chaos run drill.yaml --config /etc/healer.yaml --confirm app --dry-run\n  healer chaos run drill.yaml --config /etc/healer.yaml --confirm app",
		Args:    cobra.ExactArgs(1),
	}
	fl := cmd.Flags()
	fl.StringVarP(&f.config, "config", "c", "", "the configuration `FILE`")
	fl.StringVar(&f.confirm, "confirm", "", "the name of the `CLUSTER`, as its file has it")
	fl.DurationVar(&f.settle, "settle", f.settle, "how long to wait at the end for a healthy cluster and the expected events; 0s: not at all")
	fl.BoolVar(&f.dry, "dry-run", false, "show what would be done, and do nothing")
	cli.OutputFlag(cmd, &f.output)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		c, err := cli.LoadConfig(cmd, f.config, check)
		if err != nil {
			return err
		}
		src, err := os.ReadFile(args[0])
		if err != nil {
			return err
		}
		s, err := scenario.ParseFor(src, c.Names())
		switch {
		case err != nil:
			return fmt.Errorf("%s: %w", args[0], err)
		case f.dry:
			return plan(cmd, c, s)
		case f.confirm != c.Cluster:
			return cli.Usage(cmd, fmt.Errorf("--confirm %q does not match the cluster name in %s, so nothing was done; "+
				"give the cluster's name to confirm that faults may be injected into it", f.confirm, f.config))
		}
		return f.run(cmd, c, s)
	}
	return cmd
}

// plan shows what would be done.
func plan(cmd *cobra.Command, c *config.Config, s *scenario.Scenario) error {
	w := cmd.OutOrStdout()
	fmt.Fprintf(w, "dry run, no faults are injected: scenario %s in cluster %s\n", s.Name, c.Cluster)
	for _, p := range s.Proxies {
		fmt.Fprintf(w, "  proxy %s would listen on %s for %s\n", p.Name, p.Listen, p.Upstream)
	}
	for _, e := range s.Schedule {
		when, length := "at "+e.At.String(), "to the end"
		if e.After != "" {
			when = e.At.String() + " after " + e.After
		}
		if e.For > 0 {
			length = "for " + e.For.String()
		}
		fmt.Fprintf(w, "  %s, %s: %s\n", when, length, e.Fault)
	}
	return nil
}

// summary is the result of a run in a staging cluster.
type summary struct {
	Scenario string `json:"scenario"`
	Cluster  string `json:"cluster"`
	soak.Staged
	// HealthyMS is how long after the last fault the cluster was healthy; absent if it was not, or
	// if that was not checked.
	HealthyMS float64 `json:"healthy_ms,omitempty"`
}

func (f runFlags) run(cmd *cobra.Command, c *config.Config, s *scenario.Scenario) error {
	ctx, stop := untilSignal(cmd.Context())
	defer stop()
	errs := cmd.ErrOrStderr()
	g, err := openStaging(c, s, errs)
	if err != nil {
		return err
	}
	defer g.close()
	r := summary{Scenario: s.Name, Cluster: c.Cluster}
	var unsettled error
	r.Staged, err = soak.Stage(ctx, &soak.Site{
		World: g, Follow: follow(ctx, c, errs, s), Patience: f.settle,
		Rest: func(ctx context.Context) {
			if f.settle > 0 {
				r.HealthyMS, unsettled = f.healthy(ctx, c)
			}
		},
		Log: func(format string, args ...any) { fmt.Fprintf(errs, format+"\n", args...) },
	}, s)
	switch {
	case err != nil && ctx.Err() != nil:
		return fmt.Errorf("the chaos run was interrupted, and some of the faults that it had injected are still in effect; healer chaos faults describes each, so that you can undo it by hand: %w", err)
	case ctx.Err() != nil:
		return interrupted()
	}
	if werr := f.write(cmd, r); err == nil {
		err = werr
	}
	switch {
	case ctx.Err() != nil:
		return interrupted()
	case err != nil:
		return err
	case unsettled != nil:
		return violated("the cluster is not healthy %s after the last fault: %w", f.settle, unsettled)
	case len(r.Unmet) > 0:
		return violated("%s", strings.Join(r.Unmet, "; "))
	}
	return nil
}

// follow subscribes to the cluster's events. If no NATS server answers, faults that wait for an
// event are left out.
func follow(ctx context.Context, c *config.Config, w io.Writer, s *scenario.Scenario) func(func(events.Event)) (func(), error) {
	return func(told func(events.Event)) (func(), error) {
		bus, err := natsbus.Dial(ctx, broker.Dial(c, "healer chaos"))
		if err != nil {
			return nil, err
		}
		patience, needed := 3*time.Second, needsEvents(s)
		if needed {
			patience *= 10
		}
		wait, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		if err := bus.AwaitConnection(wait); err != nil && ctx.Err() == nil {
			if needed {
				bus.Close()
				return nil, err
			}
			fmt.Fprintln(w, "cannot receive events:", err)
		}
		stop, err := bus.Subscribe(ctx, events.Filter{Kinds: ">"}, told)
		if err != nil {
			bus.Close()
			return nil, err
		}
		return func() { stop(); bus.Close() }, nil
	}
}

// needsEvents reports whether the scenario waits for events or expects some.
func needsEvents(s *scenario.Scenario) bool {
	waits := slices.ContainsFunc(s.Schedule, func(e scenario.Event) bool { return e.After != "" })
	return waits || len(s.Expect.Events)+len(s.Expect.Never)+len(s.Expect.Refused) > 0
}

// healthy waits until every agent reports the cluster as healthy.
func (f runFlags) healthy(ctx context.Context, c *config.Config) (float64, error) {
	begin := time.Now()
	err := localcluster.AwaitWithin(ctx, f.settle, func(ctx context.Context) error {
		ask, cancel := context.WithTimeout(ctx, 2*time.Second)
		seen := reach.Agents(ask, c)
		cancel()
		for _, n := range c.Names() {
			s, ok := seen[n]
			switch {
			case !ok:
				return fmt.Errorf("the agent of %s does not answer: check that it is running and that its `api` address can be reached", n)
			case s.State != api.Healthy:
				return fmt.Errorf("the agent of %s reports the cluster as %s: %v", n, s.State, s.Reasons)
			}
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	return float64(time.Since(begin).Milliseconds()), nil
}

func (f runFlags) write(cmd *cobra.Command, r summary) error {
	w := cmd.OutOrStdout()
	if f.output == "json" {
		return cli.WriteJSON(w, r)
	}
	fmt.Fprintf(w, "scenario %s in cluster %s: %d faults were injected and undone\n", r.Scenario, r.Cluster, len(r.Faults))
	for _, x := range r.Faults {
		fmt.Fprintf(w, "  %s of %s from %s to %s: %s\n", x.Kind, x.Target, x.From.Round(time.Millisecond), x.Until.Round(time.Millisecond), x.Note)
	}
	for _, x := range r.Skipped {
		fmt.Fprintf(w, "  not made: %s\n", x)
	}
	if r.HealthyMS > 0 {
		fmt.Fprintf(w, "the cluster was healthy %.0f ms after the last fault\n", r.HealthyMS)
	}
	if len(r.Skipped) > 0 {
		return errors.New("the scenario ran only in part: the faults listed above as \"not made\" could not be injected")
	}
	return nil
}
