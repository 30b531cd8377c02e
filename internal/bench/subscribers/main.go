// Command subscribers measures how soon the subscribers in examples/ get node.failed when the server and the agent of their own
// node are killed. It always kills the node that leads the stream, so that the others have to elect a leader first.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"time"

	"healer/events"
	"healer/events/natsbus"
	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

const (
	clusterName = "bench"
	// limit bounds each run.
	limit = 3 * time.Minute
)

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) (err error) {
	flags := flag.NewFlagSet("subscribers", flag.ContinueOnError)
	runs := flags.Int("runs", 9, "how many nodes are killed")
	program := flags.String("program", "bin/healer", "the healer that is measured")
	file := flags.String("out", "bench/out/subscribers.json", "the file for the results")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if *runs < 1 {
		return fmt.Errorf("-runs %d: give at least 1", *runs)
	}
	setup, err := bench.Describe(ctx, args, *program, 0, bench.InitSettings)
	if err != nil {
		return err
	}
	agents := bench.Agents(*program)
	agents.Name = clusterName
	c, err := localcluster.Start(ctx, localpg.Options{Durable: true, Schema: []string{"create table item (id int primary key)"}}, agents)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	built := filepath.Join(c.Dir(), "subscriber")
	if said, err := exec.CommandContext(ctx, "go", "build", "-trimpath", "-o", built, "./examples/subscriber-go").CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, said)
	}
	if err := bench.StartAgents(ctx, c); err != nil {
		return err
	}
	all := figures.Subscribers{{Name: "Go"}, {Name: "JavaScript"}}
	commands := [][]string{{built}, {"node", "examples/subscriber-js/subscriber.mjs"}}
	for n := range *runs {
		took, err := round(ctx, c, n, commands)
		if err != nil {
			return fmt.Errorf("run %d: %w%s", n+1, err, c.Tails(10))
		}
		fmt.Fprintf(out, "run %d: %v\n", n+1, took)
		for i := range all {
			all[i].Informed = append(all[i].Informed, bench.Milliseconds(took[i]))
		}
	}
	figures.Print(out, all.Table())
	return figures.Save(*file, setup, all)
}

// round kills the subscribers' node, and returns when each of them has learned of it. Then it brings the node back.
func round(ctx context.Context, c *localcluster.Cluster, n int, commands [][]string) (took []time.Duration, _ error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	victim, stored, err := streamOf(ctx, c)
	if err != nil {
		return nil, err
	}
	urls := addresses(c, append([]string{victim}, bench.Others(c.Mesh.Names(), victim)...))
	var running []*subscriber
	for i, command := range commands {
		s, err := start(ctx, command, urls, fmt.Sprintf("run%d-%d", n, i))
		if err != nil {
			return nil, err
		}
		defer s.stop()
		if _, err := s.await(stored); err != nil {
			return nil, err
		}
		running = append(running, s)
	}
	killed := time.Now()
	if err := c.KillNode(ctx, victim); err != nil {
		return nil, err
	}
	for _, s := range running {
		at, err := s.await("healer.v1.node.failed " + victim)
		if err != nil {
			return nil, err
		}
		took = append(took, at.Sub(killed))
	}
	if err := c.StartNode(ctx, victim); err != nil {
		return nil, err
	}
	return took, localcluster.Await(ctx, c.Healthy)
}

// streamOf returns the node that leads the stream, and the id of its last event.
func streamOf(ctx context.Context, c *localcluster.Cluster) (leader, last string, _ error) {
	client, err := natsbus.Dial(ctx, natsbus.DialOptions{Cluster: clusterName, URLs: addresses(c, c.Mesh.Names())})
	if err != nil {
		return "", "", err
	}
	defer client.Close()
	err = localcluster.Await(ctx, func(ctx context.Context) (err error) {
		leader, err = client.Leader(ctx)
		return errors.Join(err, c.Reports(ctx, localcluster.Published))
	})
	if err != nil {
		return "", "", err
	}
	err = client.Past(ctx, events.Filter{Kinds: ">", From: events.FromStart()}, func(e events.Event) error {
		last = e.ID
		return nil
	})
	return leader, last, err
}

func addresses(c *localcluster.Cluster, nodes []string) (urls []string) {
	for _, node := range nodes {
		urls = append(urls, "nats://"+c.Addr(node).NATS)
	}
	return urls
}
