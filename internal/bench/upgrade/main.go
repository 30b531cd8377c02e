// Command upgrade upgrades a real cluster from one build of Healer to another, one agent
// at a time, and kills a node at each step: with every mixture of versions, the survivors
// must be healed and the node must rejoin. At the end one agent is downgraded again.
//
// It does so with three clusters. In "mesh" all nodes take writes. In "primary" one does, with
// quorum commit and event triggers, and nothing that a client had acknowledged may be lost.
// In "writers" no node is killed: clients write and migrate on all, and must notice nothing.
//
//	go run ./internal/bench/upgrade -old /tmp/old/healer -new bin/healer
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"healer/internal/bench/bench"
)

type options struct {
	old, new, keep string
	limit          time.Duration
}

// build is one of the two programs.
type build string

const (
	older build = "old"
	newer build = "new"
)

func (o options) program(b build) string {
	if b == newer {
		return o.new
	}
	return o.old
}

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) error {
	var o options
	flags := flag.NewFlagSet("upgrade", flag.ContinueOnError)
	flags.StringVar(&o.old, "old", "", "the program that all agents run at first")
	flags.StringVar(&o.new, "new", "", "the program that they are upgraded to")
	flags.StringVar(&o.keep, "keep", "", "keep data and logs of the agents in this directory")
	flags.DurationVar(&o.limit, "limit", 2*time.Minute, "how long each wait may take")
	only := flags.String("only", "mesh,primary,writers", "the clusters to upgrade")
	if err := flags.Parse(args); err != nil {
		return err
	}
	for _, p := range []*string{&o.old, &o.new} {
		abs, err := filepath.Abs(*p)
		if info, serr := os.Stat(abs); err != nil || serr != nil || info.IsDir() {
			return fmt.Errorf("-old and -new name two programs: %q is none", *p)
		}
		*p = abs
	}
	var chosen []part
	for name := range strings.SplitSeq(*only, ",") {
		i := slices.IndexFunc(parts(), func(p part) bool { return p.name == name })
		if i < 0 {
			return fmt.Errorf("-only %q: use mesh, primary or writers, or several with commas", *only)
		}
		chosen = append(chosen, parts()[i])
	}
	for _, p := range chosen {
		if err := p.run(ctx, o, out); err != nil {
			return err
		}
	}
	return nil
}

// step is one state of the cluster: which agents run the new program, and which node is
// lost then.
type step struct {
	new  []string
	lost string
}

// steps returns the states from none upgraded to all, and one downgraded. The lost nodes
// are chosen so that the coordinating agent, which is the first by name that lives, is
// sometimes an old and sometimes a new one.
func steps() []step {
	return []step{
		{nil, "n3"},
		{[]string{"n1"}, "n3"},             // a new one acts on an old one
		{[]string{"n1"}, "n1"},             // the old ones are left alone
		{[]string{"n1", "n3"}, "n1"},       // an old one acts on a new one
		{[]string{"n1", "n2", "n3"}, "n2"}, // all are new
		{[]string{"n2", "n3"}, "n3"},       // one was downgraded
	}
}

// upgradeMesh goes through the steps.
func (c *cluster) upgradeMesh(ctx context.Context) error {
	for n, s := range steps() {
		var names []string
		for _, node := range c.Mesh.Names() {
			b := older
			if slices.Contains(s.new, node) {
				b = newer
			}
			if err := c.set(node, b); err != nil {
				return err
			}
			names = append(names, node+" "+string(b))
		}
		what := strings.Join(names, ", ") + "; " + s.lost + " is lost"
		began := time.Now()
		if err := c.loss(ctx, n, s.lost); err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		fmt.Fprintf(c.out, "%-50s healed and taken back, %s; status: %s\n", what, time.Since(began).Round(10*time.Millisecond), c.mixed(ctx))
	}
	return nil
}
