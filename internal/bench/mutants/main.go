// Command mutants checks the chaos harness: it builds agents with one deliberate bug
// each, runs a soak until a checker finds the bug, and records which one did. A run
// counts only if the same scenario passes without the bug.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"healer/chaos/report"
	"healer/chaos/scenario"
	"healer/chaos/soak"
	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/mutants"
)

type options struct {
	runs   int
	seed   uint64
	nodes  int
	major  int
	plot   string
	only   string
	settle time.Duration
	// patience is how long the cluster may take to heal after the loss of a node.
	patience time.Duration
	out      string
	keep     string
}

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) error {
	var o options
	flags := flag.NewFlagSet("mutants", flag.ContinueOnError)
	flags.IntVar(&o.runs, "runs", 50, "how many runs each mutant gets")
	flags.Uint64Var(&o.seed, "seed", 1, "the first run's seed")
	flags.IntVar(&o.nodes, "nodes", 3, "how many nodes")
	flags.IntVar(&o.major, "pg", 18, "PostgreSQL's major version")
	flags.StringVar(&o.plot, "plot", "", "draw only this plot; without it, all but for the mutants that name one")
	flags.StringVar(&o.only, "only", "", "try only these mutants, with commas between")
	flags.DurationVar(&o.settle, "settle", 30*time.Second, "how long a cluster may take to be at rest")
	flags.DurationVar(&o.patience, "patience", soak.DefaultLimits().Patience, "how long a node may be lost and not be healed")
	flags.StringVar(&o.out, "out", "bench/out/mutants.jsonl", "the results so far, as JSON lines; what is tried again replaces its line")
	flags.StringVar(&o.keep, "keep", "", "the directory for scenarios that the program as it is does not pass")
	if err := flags.Parse(args); err != nil {
		return err
	}
	setup, err := bench.Describe(ctx, args, "", o.major)
	if err != nil {
		return err
	}
	return soakAll(ctx, o, setup, out)
}

// soakAll tries the chosen mutants. One that is not caught is an error.
func soakAll(ctx context.Context, o options, setup bench.Setup, out io.Writer) error {
	all, err := chosen(o.only)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "healer-mutants-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	// The servers may run as another user, who must be able to enter.
	if err := os.Chmod(dir, 0o711); err != nil { //nolint:gosec // other users must be able to enter
		return err
	}
	b := &trials{o: o, setup: setup, dir: dir, out: out}
	if err := mutants.Build(ctx, ".", b.dir, b.program("none"), "./cmd/healer"); err != nil {
		return err
	}
	var missed []error
	for _, m := range all {
		caught, err := b.try(ctx, m)
		if err != nil {
			return fmt.Errorf("%s: %w", m.Name, err)
		}
		fmt.Fprintf(out, "%s: %+v\n", m.Name, caught.Caught)
		if err := keep(o.out, caught); err != nil {
			return err
		}
		if len(caught.Checkers) == 0 {
			missed = append(missed, fmt.Errorf("%s was not caught in %d runs", m.Name, caught.Runs))
		}
	}
	return errors.Join(missed...)
}

// chosen returns the mutants of these names, or all when there are no names.
func chosen(names string) ([]mutants.Mutant, error) {
	if names == "" {
		return mutants.All(), nil
	}
	var all []mutants.Mutant
	for name := range strings.SplitSeq(names, ",") {
		i := slices.IndexFunc(mutants.All(), func(m mutants.Mutant) bool { return m.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("there is no mutant %q", name)
		}
		all = append(all, mutants.All()[i])
	}
	return all, nil
}

// trials tries mutants.
type trials struct {
	o     options
	setup bench.Setup
	dir   string
	out   io.Writer
}

func (b *trials) program(mutant string) string { return filepath.Join(b.dir, "healer-"+mutant) }

// errCaught ends the soak of a mutant.
var errCaught = errors.New("caught")

// try soaks a mutant until it is caught.
func (b *trials) try(ctx context.Context, m mutants.Mutant) (figures.Mutant, error) {
	c := figures.Mutant{Setup: b.setup}
	c.Caught = report.Caught{Mutant: m.Name, What: m.What, Plot: cmp.Or(b.o.plot, m.Plot)}
	drawing := scenario.Drawing{MinNodes: b.o.nodes, MaxNodes: b.o.nodes, Majors: []int{b.o.major}, Plot: c.Plot}
	if m.Quorum {
		c.Plot, drawing.Primary, drawing.Commit = "--commit quorum", true, "quorum"
	}
	sources := filepath.Join(b.dir, m.Name)
	if err := os.MkdirAll(sources, 0o750); err != nil {
		return c, err
	}
	if err := mutants.Build(ctx, ".", sources, b.program(m.Name), "./cmd/healer", m); err != nil {
		return c, err
	}
	defer func() { _ = os.Remove(b.program(m.Name)) }()
	soaking := b.soaking(b.program(m.Name))
	soaking.Runs, soaking.Seed, soaking.Drawing = b.o.runs, b.o.seed, drawing
	soaking.Told = func(l report.Result) error {
		c.Runs++
		c.Setup.Configurations = []string{l.Configuration}
		checkers := broken(l)
		b.log(m.Name, l)
		if len(checkers) == 0 {
			return nil
		}
		fine, err := b.fine(ctx, l.Seed, drawing)
		if err != nil || !fine {
			return err
		}
		c.Seed, c.Checkers = l.Seed, checkers
		return errCaught
	}
	_, err := soak.Soak(ctx, soaking)
	if errors.Is(err, errCaught) {
		err = nil
	}
	return c, err
}

// fine reports whether the unchanged program passes the scenario of the seed.
func (b *trials) fine(ctx context.Context, seed uint64, drawing scenario.Drawing) (bool, error) {
	o := b.soaking(b.program("none"))
	o.Runs, o.Seed, o.Drawing = 1, seed, drawing
	if b.o.keep != "" {
		o.Keep = b.o.keep
	}
	fine := false
	o.Told = func(l report.Result) error {
		fine = !l.Failed()
		b.log("  the program as it is", l)
		return nil
	}
	_, err := soak.Soak(ctx, o)
	return fine, err
}

// log prints a run's result.
func (b *trials) log(who string, l report.Result) {
	fmt.Fprintf(b.out, "%s, seed %d (%s): %s %s %s\n", who, l.Seed, strings.Join(l.Faults, ", "), strings.Join(broken(l), ", "), l.Trouble, l.Kept)
}

func (b *trials) soaking(program string) soak.Options {
	limits := soak.DefaultLimits()
	limits.Settle, limits.Patience = b.o.settle, b.o.patience
	return soak.Options{
		Program: program, Keep: filepath.Join(b.dir, "kept"), Limits: limits, Out: io.Discard, Log: slog.New(slog.DiscardHandler),
	}
}

// broken returns the checkers that found something, each once.
func broken(l report.Result) []string {
	var all []string
	for _, v := range l.Violations {
		if !slices.Contains(all, v.Checker) {
			all = append(all, v.Checker)
		}
	}
	return all
}

// keep writes a result, and replaces an earlier one of the same mutant.
func keep(path string, c figures.Mutant) error {
	all, err := figures.ReadLines[figures.Mutant](path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	all = append(slices.DeleteFunc(all, func(x figures.Mutant) bool { return x.Mutant == c.Mutant }), c)
	var b strings.Builder
	for _, x := range all {
		line, err := json.Marshal(x)
		if err != nil {
			return err
		}
		b.Write(append(line, '\n'))
	}
	return bench.Write(path, []byte(b.String()))
}
