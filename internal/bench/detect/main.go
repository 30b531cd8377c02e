// Command detect measures how soon agents see a failure, and how often they report one
// that is none. It uses real servers and real agent processes on this machine, and plain
// memberlist for comparison.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
)

type options struct {
	trials   int
	only     string
	resume   bool
	clusters int
	load     time.Duration
	out      string
	healer   string

	// For child processes of this program.
	member string
	burn   bool

	self string
	log  io.Writer
}

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) (err error) {
	o := options{log: out}
	flags := flag.NewFlagSet("detect", flag.ContinueOnError)
	flags.IntVar(&o.trials, "trials", 100, "the trials of each case, at least")
	flags.StringVar(&o.only, "only", "", "the cases whose names contain one of these, with commas")
	flags.BoolVar(&o.resume, "resume", false, "leave out the cases that the file of results has with enough trials")
	flags.IntVar(&o.clusters, "clusters", 4, "the clusters of agents that see one fault, where it is not a death")
	flags.DurationVar(&o.load, "load", 10*time.Minute, "for how long the cores are loaded")
	flags.StringVar(&o.out, "out", "bench/out/detect.json", "the file of the results; cases that are not measured stay in it")
	flags.StringVar(&o.healer, "healer", "bin/healer", "the program to measure")
	flags.StringVar(&o.member, "member", "", "for this program's own use")
	flags.BoolVar(&o.burn, "burn", false, "for this program's own use")
	if err := flags.Parse(args); err != nil {
		return err
	}
	switch {
	case o.burn:
		return spin(ctx)
	case o.member != "":
		return runMembers(ctx, o.member, out)
	}
	o.self, err = os.Executable()
	if err != nil {
		return err
	}
	if _, err := os.Stat(o.healer); err != nil {
		return fmt.Errorf("the program to measure: %w (make build makes it; -healer names another)", err)
	}
	b, err := bench.ReadJSON[figures.Detections](o.out)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := measure(ctx, o, &b); err != nil {
		return err
	}
	fmt.Fprint(out, "\n", b.Table())
	return nil
}

// measure runs the cases, one after another, and writes the file after each. When a case
// fails, the others still run.
func measure(ctx context.Context, o options, b *figures.Detections) error {
	var failed []string
	for _, c := range cases() {
		enough := func(old figures.Detection) bool { return old.Name == c.name && old.Trials >= o.trials }
		if !wanted(o.only, c.name) || (o.resume && slices.ContainsFunc(b.Cases, enough)) {
			continue
		}
		fmt.Fprintf(o.log, "%s %s ...\n", time.Now().Format(time.TimeOnly), c.name)
		r := figures.Detection{Name: c.name}
		if err := c.run(ctx, o, &r); err != nil {
			fmt.Fprintf(o.log, "  FAILED: %v\n", err)
			failed = append(failed, c.name)
			if ctx.Err() != nil {
				break
			}
			continue
		}
		for _, f := range []*figures.Outcome{&r.Outcome, r.Lan, r.Tuned} {
			conclude(f)
		}
		fmt.Fprintf(o.log, "  %s", r.Row())
		put(b, r)
		if err := bench.WriteJSON(o.out, b); err != nil {
			return err
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("not measured: %s; -resume measures what is missing", strings.Join(failed, ", "))
	}
	return nil
}

// wanted is true of every name if only is empty.
func wanted(only, name string) bool {
	return slices.ContainsFunc(strings.Split(only, ","), func(part string) bool { return strings.Contains(name, part) })
}
