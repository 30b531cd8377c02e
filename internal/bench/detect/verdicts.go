package main

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"time"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localcluster"
)

// An observer's verdicts on a node. The agents' others do not matter here.
const up, failed = "up", "failed"

type verdict struct {
	at         time.Time
	node, life string
}

// readVerdicts returns those in the log of an agent or a plain member.
func readVerdicts(log string) (all []verdict, _ error) {
	text, err := os.ReadFile(log)
	if err != nil {
		return nil, err
	}
	line := regexp.MustCompile(`time=(\S+) \S+ msg=verdict .*?node=(\w+) life=(\w+)`)
	for _, m := range line.FindAllStringSubmatch(string(text), -1) {
		at, err := time.Parse(time.RFC3339, m[1])
		if err != nil {
			return nil, err
		}
		all = append(all, verdict{at, m[2], m[3]})
	}
	return all, nil
}

// heldSince returns when an observer came to a verdict that it still holds. An agent logs it again if details change.
func heldSince(log, node, life string) (since time.Time, _ error) {
	all, err := readVerdicts(log)
	if err != nil {
		return since, err
	}
	for _, v := range slices.Backward(all) {
		if v.node != node {
			continue
		}
		if v.life != life {
			break
		}
		since = v.at
	}
	if since.IsZero() {
		return since, fmt.Errorf("%s is not %s in %s", node, life, log)
	}
	return since, nil
}

// group has an observer on each node: the agents, or the plain members of one kind.
type group struct {
	logs    map[string]string
	outcome *figures.Outcome
}

// await returns when the last of the observers came to a verdict on a node.
func (g group) await(ctx context.Context, observers []string, node, life string) (last time.Time, _ error) {
	for _, observer := range observers {
		err := localcluster.AwaitWithin(ctx, limit, func(context.Context) error {
			since, err := heldSince(g.logs[observer], node, life)
			if since.After(last) {
				last = since
			}
			return err
		})
		if err != nil {
			return last, err
		}
	}
	return last, nil
}

func (g group) awaitUp(ctx context.Context) error {
	for _, node := range nodes() {
		if _, err := g.await(ctx, bench.Others(nodes(), node), node, up); err != nil {
			return err
		}
	}
	return nil
}

// tally counts a trial. It is wrong if any observer has judged a node failed that is not the lost one.
func (g group) tally(lost string, began time.Time) error {
	g.outcome.Trials++
	wrong := func(v verdict) bool { return v.life == failed && v.node != lost && !v.at.Before(began) }
	for _, log := range g.logs {
		all, err := readVerdicts(log)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(all, wrong) {
			g.outcome.Wrong++
			break
		}
	}
	return nil
}
