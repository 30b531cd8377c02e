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
	"time"

	"golang.org/x/sync/errgroup"

	"healer/internal/lab/bench/bench"
	"healer/internal/lab/localnet"
)

type options struct {
	runs, major         int
	systems             []string
	cases               []scenario
	program, json       string
	docs, speed, stalls bool
}

// The systems that are measured.
const (
	healer         = "healer"
	patroniLowest  = "patroni-lowest"
	patroniDefault = "patroni"
	healerQuorum   = "healer-quorum"
	// healerPrimary has one writer too, so its agents confirm commits.
	healerPrimary = "healer-primary"
	// healerPooled is healerPrimary behind PgBouncer, and healerPooledTuned the same with shorter timeouts.
	healerPooled      = "healer-pgbouncer"
	healerPooledTuned = "healer-pgbouncer-tuned"
	// patroniSync has the lowest timeouts too.
	patroniSync = "patroni-sync"
)

// These are the lines that healerQuorum and healerPrimary add to the agents' file.
const (
	quorumKey   = "commit: quorum"
	primaryKeys = quorumKey + "\nprofile: hands_off\nwriters: primary\nddl_triggers: true"
)

func isHealer(system string) bool { return strings.HasPrefix(system, healer) }

// waits reports whether the commits of a system wait for another node.
func waits(system string) bool {
	return system == healerQuorum || system == healerPrimary || system == patroniSync
}

// speedCase is the case in which nothing happens to the primary, and the commits of healerQuorum are timed.
const speedCase = "speed"

// scenario is what happens to the primary.
type scenario struct {
	name, title string
	// silent: its host drops off the network. planned: it hands over. Otherwise its processes are killed.
	silent, planned bool
	rtt             time.Duration
}

func scenarios() []scenario {
	return []scenario{
		{name: "kill", title: "SIGKILL"},
		{name: "silent", title: "silent host", silent: true},
		{name: "far", title: "SIGKILL, 80 ms between nodes", rtt: 80 * time.Millisecond},
		{name: "switchover", title: "switchover", planned: true},
	}
}

// result is one run.
type result struct {
	System string `json:"system"`
	Case   string `json:"case"`
	// Seconds is the longest time in which no write succeeded.
	Seconds      float64 `json:"seconds"`
	Acknowledged int     `json:"acknowledged"`
	// Lost are increments that a survivor had and the counters lack, Unsent the acknowledged ones that none had.
	Lost   int `json:"lost"`
	Unsent int `json:"unsent"`
	// Missing are the acknowledged ones that the new primary lacks.
	Missing int `json:"missing"`
}

// results are all runs.
type results struct {
	Failovers []result `json:"failovers"`
	Speeds    []speed  `json:"speeds"`
	Stalls    []stalls `json:"stalls"`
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
	var all results
	all.Failovers, err = measureFailovers(ctx, o, out)
	if err != nil {
		return err
	}
	if o.speed {
		all.Speeds, err = measureSpeeds(ctx, o, out)
		if err != nil {
			return err
		}
	}
	if o.stalls {
		all.Stalls, err = measureStalls(ctx, o, out)
		if err != nil {
			return err
		}
	}
	errs := []error{bench.WriteJSON(o.json, all)}
	for _, t := range tables(o, all) {
		fmt.Fprint(out, "\n"+t.text)
		if o.docs {
			errs = append(errs, bench.Rewrite("docs/performance.md", t.name, t.text))
		}
	}
	return errors.Join(errs...)
}

func measureFailovers(ctx context.Context, o options, out io.Writer) (all []result, err error) {
	var mu sync.Mutex
	for _, batch := range batches(o) {
		group, ctx := errgroup.WithContext(ctx)
		for _, t := range batch {
			group.Go(func() error {
				r, err := t.run(ctx, o)
				if err != nil {
					return fmt.Errorf("%s, %s: %w", t.system, t.name, err)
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
			case c.planned && waits(system): // no mode loses a commit there
			case c.planned || isHealer(system):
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
	all := []string{healer, patroniLowest, patroniDefault, healerPrimary, healerQuorum, patroniSync}
	systems := flags.String("systems", strings.Join(all, ","), "what is measured, with commas; also "+healerPooled+" and "+healerPooledTuned)
	all = append(all, healerPooled, healerPooledTuned) // only on request
	cases := flags.String("cases", "kill,silent,far,switchover,"+speedCase+","+stallsCase,
		"what happens to the primary, with commas; in the last two nothing, and commits of "+healerQuorum+" and "+healerPrimary+" are timed")
	flags.IntVar(&o.runs, "runs", 3, "how often each system is measured in each case; the median counts")
	flags.IntVar(&o.major, "pg", 16, "PostgreSQL's major version; Debian 12's Patroni knows none after 16")
	flags.StringVar(&o.program, "program", "bin/healer", "the healer that is measured")
	flags.StringVar(&o.json, "out", "bench/out/clients.json", "the file for the results")
	flags.BoolVar(&o.docs, "docs", false, "rewrite the tables of these systems in docs/performance.md")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	o.systems = strings.Split(*systems, ",")
	for name := range strings.SplitSeq(*cases, ",") {
		if name == speedCase {
			o.speed = slices.Contains(o.systems, healerQuorum)
			continue
		}
		if name == stallsCase {
			o.stalls = slices.Contains(o.systems, healerPrimary)
			continue
		}
		i := slices.IndexFunc(scenarios(), func(s scenario) bool { return s.name == name })
		if i < 0 {
			return o, fmt.Errorf("-cases: %q is none of %s", name, flags.Lookup("cases").DefValue)
		}
		o.cases = append(o.cases, scenarios()[i])
	}
	if slices.ContainsFunc(o.systems, func(s string) bool { return !slices.Contains(all, s) }) || o.runs < 1 {
		return o, fmt.Errorf("-systems takes %s, and -runs at least 1", strings.Join(all, ","))
	}
	return o, nil
}

func installed(o options) error {
	programs := []string{"haproxy"}
	if slices.ContainsFunc(o.systems, func(s string) bool { return !isHealer(s) }) {
		programs = append(programs, "patroni", "etcd")
	}
	if slices.ContainsFunc(o.systems, pooled) {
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
