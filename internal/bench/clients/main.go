// Command clients measures how long clients behind HAProxy cannot write when the primary is lost or moved, with Healer
// and with Patroni, and what it costs to wait for a quorum. It needs root, a C compiler, and Debian's haproxy, patroni,
// python3-etcd and etcd-server.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localnet"
)

type options struct {
	runs, patroniRuns     int
	major, scale, seconds int
	systems               []string
	cases                 []figures.Scenario
	program, json         string
	stalls                bool
}

// chosen returns what the flags of healer init add to the file of one of Healer's systems.
func chosen(system string) string {
	return map[string]string{
		figures.HealerQuorum: bench.InitQuorum, figures.HealerPrimary: bench.InitPrimary + bench.InitQuorum,
	}[system]
}

// configurations returns the settings of those of Healer's systems that are measured.
func (o options) configurations() (all []string) {
	for _, system := range figures.Systems() {
		timed := o.stalls && slices.Contains(figures.Confirmers(), system)
		measured := timed || slices.Contains(o.systems, system)
		if measured && figures.IsHealer(system) {
			all = append(all, bench.InitSettings+chosen(system))
		}
	}
	return all
}

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	if err := installed(o); err != nil {
		return err
	}
	setup, err := bench.Describe(ctx, args, o.program, o.major, o.configurations()...)
	if err != nil {
		return err
	}
	var all figures.Clients
	all.Failovers, err = measureFailovers(ctx, o, out)
	if err != nil {
		return err
	}
	if o.stalls {
		all.Stalls, err = measureStalls(ctx, o, out)
		if err != nil {
			return err
		}
	}
	figures.Print(out, all.FailoverTable(), all.QuorumTable(), all.StallsTable())
	return figures.Save(o.json, setup, all)
}

func measureFailovers(ctx context.Context, o options, out io.Writer) (all []figures.Failover, err error) {
	var mu sync.Mutex
	for _, batch := range batches(o) {
		group, ctx := errgroup.WithContext(ctx)
		for _, t := range batch {
			group.Go(func() error {
				r, err := t.run(ctx, o)
				if err != nil {
					return fmt.Errorf("%s, %s: %w", t.system, t.Name, err)
				}
				mu.Lock()
				defer mu.Unlock()
				fmt.Fprintf(out, "%s, %s: no write for %.2f s; of %d increments %d lost, %d on no survivor, %d not on the new primary\n",
					r.System, r.Case, r.Seconds, r.Acknowledged, r.Lost, r.Unsent, r.Missing)
				all = append(all, r)
				return nil
			})
		}
		if err := group.Wait(); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// batches are the trials that run at the same time. Each has the machine to itself, but for Patroni's failovers:
// those of one system run together, because they only wait for a lease to end.
func batches(o options) (out [][]trial) {
	for _, system := range o.systems {
		var once [][]trial
		var waiting []trial
		for _, c := range o.cases {
			switch t := (trial{system, c}); {
			case c.Planned && figures.Waits(system): // no mode loses a commit there
			case c.Planned || figures.IsHealer(system):
				once = append(once, []trial{t})
			default:
				waiting = append(waiting, t)
			}
		}
		runs := o.patroniRuns
		if figures.IsHealer(system) {
			runs = o.runs
		}
		out = append(out, slices.Repeat(append(once, waiting), runs)...)
	}
	return out
}

func parse(args []string) (o options, err error) {
	flags := flag.NewFlagSet("clients", flag.ContinueOnError)
	all := figures.Systems()
	systems := flags.String("systems", "healer,patroni-lowest,healer-quorum,patroni-sync",
		"whose failovers are measured, with commas; also "+figures.HealerPrimary)
	cases := flags.String("cases", "kill,silent,far,switchover",
		"what happens to the primary, with commas; "+stallsCase+" times commits beside those with physical standbys")
	flags.IntVar(&o.runs, "runs", 3, "runs of each of Healer's failovers, and of pgbench with many clients")
	flags.IntVar(&o.patroniRuns, "patroni-runs", 1, "runs of each of Patroni's failovers, which wait for its lease")
	flags.IntVar(&o.scale, "scale", 20, "pgbench's scale")
	flags.IntVar(&o.seconds, "seconds", 10, "the length of a run of pgbench")
	flags.IntVar(&o.major, "pg", 16, "PostgreSQL's major version; Debian 12's Patroni knows none after 16")
	flags.StringVar(&o.program, "program", "bin/healer", "the healer that is measured")
	flags.StringVar(&o.json, "out", "bench/out/clients.json", "the file for the results")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	o.systems = strings.Split(*systems, ",")
	for name := range strings.SplitSeq(*cases, ",") {
		if name == stallsCase {
			o.stalls = true
			continue
		}
		i := slices.IndexFunc(figures.Scenarios(), func(s figures.Scenario) bool { return s.Name == name })
		if i < 0 {
			return o, fmt.Errorf("-cases: %q is none of %s,%s", name, flags.Lookup("cases").DefValue, stallsCase)
		}
		o.cases = append(o.cases, figures.Scenarios()[i])
	}
	if slices.ContainsFunc(o.systems, func(s string) bool { return !slices.Contains(all, s) }) {
		return o, fmt.Errorf("-systems takes %s", strings.Join(all, ","))
	}
	if min(o.runs, o.patroniRuns, o.scale, o.seconds) < 1 {
		return o, errors.New("-runs, -patroni-runs, -scale and -seconds take at least 1")
	}
	if len(o.cases) == 0 {
		o.systems = nil
	}
	return o, nil
}

func installed(o options) error {
	programs := []string{"haproxy"}
	if slices.ContainsFunc(o.systems, func(s string) bool { return !figures.IsHealer(s) }) {
		programs = append(programs, "patroni", "etcd")
	}
	if o.stalls {
		programs = append(programs, "cc")
	}
	errs := []error{localnet.Able()}
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			errs = append(errs, fmt.Errorf("%w: apt-get install haproxy patroni python3-etcd etcd-server gcc", err))
		}
	}
	return errors.Join(errs...)
}
