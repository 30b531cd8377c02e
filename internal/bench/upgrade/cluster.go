package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"healer/internal/bench/bench"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

// rows is how many rows the lost node writes that one survivor does not get.
const rows = 500

// cluster is a mesh of servers with an agent process for each.
type cluster struct {
	*localcluster.Cluster

	opts options
	out  io.Writer
	// triggers has the grants that each node got last.
	triggers map[string]grants
}

// part is one kind of cluster, with the way in which it is upgraded.
type part struct {
	name, schema, settings string
	upgrade                func(*cluster, context.Context) error
}

func parts() []part {
	return []part{
		{"mesh", `create table item (id bigint primary key, round int not null, n int not null)`, "", (*cluster).upgradeMesh},
		{"primary", appSchema, primarySettings, (*cluster).upgradePrimary},
		{"writers", parcelSchema, writersSettings, (*cluster).upgradeWriters},
	}
}

func (p part) run(ctx context.Context, o options, out io.Writer) error {
	agents := localcluster.Options{Name: "upgrade", Settings: p.settings}
	if o.keep != "" {
		agents.Dir = filepath.Join(o.keep, p.name)
	}
	c, err := localcluster.Start(ctx, localpg.Options{Links: true, Schema: []string{p.schema}}, agents)
	if err != nil {
		return err
	}
	err = p.upgrade(&cluster{Cluster: c, opts: o, out: out}, ctx)
	if err != nil {
		err = fmt.Errorf("%s: %w%s", p.name, err, c.Tails(20))
	}
	return errors.Join(err, c.Close())
}

func (c *cluster) buildOf(node string) build {
	if c.Agent(node).Program == c.opts.new {
		return newer
	}
	return older
}

// set restarts the node's agent with that build, in the same directory.
func (c *cluster) set(node string, b build) error {
	program := c.opts.program(b)
	a := c.Agent(node)
	if a.Program == program {
		return nil
	}
	a.Stop()
	a.Program = program
	return a.Start()
}

// loss makes a gap, kills a node with its agent, waits until the survivors have the same
// rows, and starts the node again.
func (c *cluster) loss(ctx context.Context, n int, lost string) error {
	if err := c.await(ctx, c.Healthy); err != nil {
		return err
	}
	survivors := bench.Others(c.Mesh.Names(), lost)
	laggard := survivors[n%len(survivors)]
	c.Mesh.Link(lost, laggard).Cut()
	write := fmt.Sprintf(`insert into item select %d + i, %d, i from generate_series(1, %d) i`, n*10*rows, n, rows)
	if _, err := c.Mesh.Node(lost).Exec(ctx, write); err != nil {
		return err
	}
	if err := c.Mesh.WaitCaughtUp(ctx, lost, survivors[(n+1)%len(survivors)]); err != nil {
		return err
	}
	if err := c.has(ctx, n, 0, laggard); err != nil {
		return fmt.Errorf("there is no gap: %w", err)
	}
	if err := c.KillNode(ctx, lost); err != nil {
		return err
	}
	c.Mesh.Link(lost, laggard).Sever()
	if err := c.Mesh.Heal(); err != nil {
		return err
	}
	if err := c.await(ctx, func(ctx context.Context) error { return c.has(ctx, n, rows, survivors...) }); err != nil {
		return err
	}
	if err := c.StartNode(ctx, lost); err != nil {
		return err
	}
	if err := c.await(ctx, c.Healthy); err != nil {
		return err
	}
	return c.has(ctx, n, rows, c.Mesh.Names()...)
}

// has reports whether the nodes have so many rows of a round.
func (c *cluster) has(ctx context.Context, round, want int, nodes ...string) error {
	for _, node := range nodes {
		got, err := localpg.Value[int](ctx, c.Mesh.Node(node), `select count(*) from item where round = $1`, round)
		if err != nil {
			return err
		}
		if got != want {
			return fmt.Errorf("%s has %d rows of round %d, not %d", node, got, round, want)
		}
	}
	return nil
}

// mixed returns what the agents report about their versions, as far as they support that.
func (c *cluster) mixed(ctx context.Context) string {
	for _, n := range c.Mesh.Names() {
		if s, err := c.Status(ctx, n); err == nil && s.MixedVersions() != "" {
			return s.MixedVersions()
		}
	}
	return "one version"
}

func (c *cluster) await(ctx context.Context, cond func(context.Context) error) error {
	return localcluster.AwaitWithin(ctx, c.opts.limit, cond)
}
