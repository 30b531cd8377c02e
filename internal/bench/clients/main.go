// Command clients measures how long clients behind HAProxy cannot write when the primary is lost or moved, with Healer
// and with Patroni, and what it costs to wait for a quorum. It needs root, a C compiler, and Debian's haproxy, patroni, python3-etcd and etcd-server.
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
	runs, major   int
	systems       []string
	cases         []figures.Scenario
	program, json string
	speed, stalls bool
}

// These are the lines that HealerQuorum and HealerPrimary add to the agents' file.
const (
	quorumKey   = "commit: quorum"
	primaryKeys = quorumKey + "\nprofile: hands_off\nwriters: primary\nddl_triggers: true"
)

// speedCase is the case in which nothing happens to the primary, and the commits of HealerQuorum are timed.
const speedCase = "speed"

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	if err := installed(o); err != nil {
		return err
	}
	setup, err := bench.Describe(ctx, args, o.program, o.major, "", quorumKey, primaryKeys)
	if err != nil {
		return err
	}
	var all figures.Clients
	all.Failovers, err = measureFailovers(ctx, o, out)
	if err != nil {
		return err
	}
	if o.speed || o.stalls {
		if err := measureCommits(ctx, o, &all, out); err != nil {
			return err
		}
	}
	figures.Print(out, all.FailoverTable(), all.QuorumTable(), all.PoolerTable(), all.SpeedTable(), all.StallsTable())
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
		var waiting []trial
		for _, c := range o.cases {
			switch t := (trial{system, c}); {
			case c.Planned && figures.Waits(system): // no mode loses a commit there
			case c.Planned || figures.IsHealer(system):
				out = append(out, []trial{t})
			default:
				waiting = append(waiting, t)
			}
		}
		out = append(out, waiting)
	}
	return slices.Repeat(out, o.runs)
}

func parse(args []string) (o options, err error) {
	flags := flag.NewFlagSet("clients", flag.ContinueOnError)
	all := figures.Systems()
	systems := flags.String("systems", strings.Join(slices.DeleteFunc(figures.Systems(), figures.Pooled), ","), "what is measured, with commas; also "+figures.HealerPooled+" and "+figures.HealerPooledTuned)
	cases := flags.String("cases", "kill,silent,far,switchover,"+speedCase+","+stallsCase,
		"what happens to the primary, with commas; in the last two nothing, and commits of "+figures.HealerQuorum+" and "+figures.HealerPrimary+" are timed")
	flags.IntVar(&o.runs, "runs", 3, "how often each system is measured in each case; the median counts")
	flags.IntVar(&o.major, "pg", 16, "PostgreSQL's major version; Debian 12's Patroni knows none after 16")
	flags.StringVar(&o.program, "program", "bin/healer", "the healer that is measured")
	flags.StringVar(&o.json, "out", "bench/out/clients.json", "the file for the results")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	o.systems = strings.Split(*systems, ",")
	for name := range strings.SplitSeq(*cases, ",") {
		if name == speedCase {
			o.speed = slices.Contains(o.systems, figures.HealerQuorum)
			continue
		}
		if name == stallsCase {
			o.stalls = slices.Contains(o.systems, figures.HealerPrimary)
			continue
		}
		i := slices.IndexFunc(figures.Scenarios(), func(s figures.Scenario) bool { return s.Name == name })
		if i < 0 {
			return o, fmt.Errorf("-cases: %q is none of %s", name, flags.Lookup("cases").DefValue)
		}
		o.cases = append(o.cases, figures.Scenarios()[i])
	}
	if slices.ContainsFunc(o.systems, func(s string) bool { return !slices.Contains(all, s) }) || o.runs < 1 {
		return o, fmt.Errorf("-systems takes %s, and -runs at least 1", strings.Join(all, ","))
	}
	return o, nil
}

func installed(o options) error {
	programs := []string{"haproxy"}
	if slices.ContainsFunc(o.systems, func(s string) bool { return !figures.IsHealer(s) }) {
		programs = append(programs, "patroni", "etcd")
	}
	if slices.ContainsFunc(o.systems, figures.Pooled) {
		programs = append(programs, "pgbouncer")
	}
	if o.speed || o.stalls {
		programs = append(programs, "cc")
	}
	errs := []error{localnet.Able()}
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			errs = append(errs, fmt.Errorf("%w: apt-get install haproxy patroni python3-etcd etcd-server gcc pgbouncer", err))
		}
	}
	return errors.Join(errs...)
}
