package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"healer/api"
	"healer/internal/bench/bench"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

const primarySettings = "profile: hands_off\nwriters: primary\ncommit: quorum\nddl_triggers: true"

// primaryCluster has one writable node, quorum commit and event triggers, and a client that never stops writing. Healer's role is
// no superuser, so the agents have to work with the triggers that they find.
type primaryCluster struct {
	*cluster

	client *client
}

// move is one change of the primary. It names no node, because the agents choose the successor.
type move struct {
	// others are the builds of the agents that do not have the role, in the order of their nodes.
	others [2]build
	// newTriggers is how many nodes get the new build's triggers first, beginning with the primary.
	newTriggers int
	// restartAs is the build with which the primary's agent is restarted. If it is empty, its node is killed instead.
	restartAs build
}

func moves() []move {
	return []move{
		{others: [2]build{older, older}}, // leaves the marks of a term as the release writes them
		{others: [2]build{older, newer}}, // both builds have to agree on a successor
		{others: [2]build{newer, older}},
		{others: [2]build{newer, newer}}, // whoever was elected above, these two go from old to new and back
		{others: [2]build{older, older}},
		{others: [2]build{newer, newer}, restartAs: newer},
		{others: [2]build{newer, newer}},                 // only the triggers are old
		{others: [2]build{newer, newer}, newTriggers: 1}, // records pass between old and new triggers, in both directions
		{others: [2]build{newer, newer}, newTriggers: 3},
		{others: [2]build{older, older}, restartAs: older}, // a downgrade that keeps the triggers
	}
}

// upgradePrimary goes through the moves.
func (c *cluster) upgradePrimary(ctx context.Context) error {
	p := &primaryCluster{cluster: c, client: newClient(c.Mesh)}
	if err := p.startOld(ctx); err != nil {
		return fmt.Errorf("starting the old agents: %w", err)
	}
	if _, err := p.settle(ctx); err != nil {
		return fmt.Errorf("waiting for the old agents: %w", err)
	}
	ctx, stop := context.WithCancel(ctx)
	var writing sync.WaitGroup
	var anomaly error
	writing.Go(func() {
		anomaly = p.client.write(ctx)
		stop()
	})
	err := p.moveAll(ctx)
	stop()
	writing.Wait()
	return errors.Join(anomaly, err)
}

func (p *primaryCluster) moveAll(ctx context.Context) error {
	for i, m := range moves() {
		if err := p.move(ctx, m); err != nil {
			return fmt.Errorf("move %d, %s: %w", i+1, p.builds(), err)
		}
	}
	return nil
}

func (p *primaryCluster) move(ctx context.Context, m move) error {
	began := time.Now()
	from, err := p.prepare(ctx, m)
	if err != nil {
		return err
	}
	what := fmt.Sprintf("%s: %s (%s)", p.builds(), from, p.buildOf(from))
	if m.restartAs == "" {
		what += " fails over"
		err = p.failOver(ctx, from)
	} else {
		what += " hands over"
		err = p.set(from, m.restartAs)
	}
	if err != nil {
		return fmt.Errorf("moving the role from %s: %w", from, err)
	}
	to, err := p.settle(ctx)
	if err != nil {
		return fmt.Errorf("after %s has returned: %w", from, err)
	}
	if err := p.work(ctx, p.Mesh.Names()...); err != nil {
		return err
	}
	writes, _ := p.client.acknowledged()
	fmt.Fprintf(p.out, "%s to %s (%s); %d writes and %d migrations kept, %s\n",
		what, to, p.buildOf(to), len(writes), p.client.migrations, time.Since(began).Round(10*time.Millisecond))
	return nil
}

// prepare installs what a move asks for, one agent at a time as an operator does, and returns the primary.
func (p *primaryCluster) prepare(ctx context.Context, m move) (string, error) {
	primary, err := p.settle(ctx)
	if err != nil {
		return "", err
	}
	others := bench.Others(p.Mesh.Names(), primary)
	for i, node := range others {
		if err := p.set(node, m.others[i]); err != nil {
			return "", err
		}
		if _, err := p.settle(ctx); err != nil {
			return "", err
		}
	}
	if err := p.grant(ctx, newer, slices.Concat([]string{primary}, others)[:m.newTriggers]); err != nil {
		return "", err
	}
	return p.settle(ctx)
}

// failOver kills the primary while its preferred successor lacks acknowledged writes and a migration. The node returns only when
// both survivors have them, and the client has worked on the new primary.
func (p *primaryCluster) failOver(ctx context.Context, primary string) error {
	survivors := bench.Others(p.Mesh.Names(), primary)
	lagging := p.Mesh.Link(primary, survivors[0])
	lagging.Cut()
	if err := p.work(ctx); err != nil {
		return err
	}
	if err := p.KillNode(ctx, primary); err != nil {
		return err
	}
	lagging.Sever()
	if err := p.Mesh.Heal(); err != nil {
		return err
	}
	// Agents of 0.5 let clients in before the lagging node confirms commits. A migration would then wait for that node, while
	// its locks hold up that node's recovery.
	if err := p.await(ctx, p.client.progress()); err != nil {
		return err
	}
	if err := p.work(ctx, survivors...); err != nil {
		return err
	}
	return p.StartNode(ctx, primary)
}

// work waits for a migration and some writes, and then until the nodes have all that was acknowledged.
func (p *primaryCluster) work(ctx context.Context, nodes ...string) error {
	if err := p.await(ctx, p.client.migrate); err != nil {
		return fmt.Errorf("the client cannot migrate: %w", err)
	}
	if err := p.await(ctx, p.client.progress()); err != nil {
		return err
	}
	for _, node := range nodes {
		if err := p.await(ctx, p.client.keptBy(p.Mesh.Node(node))); err != nil {
			return err
		}
	}
	return nil
}

// settle waits until the cluster is healthy, all agents name the same primary, and any node could succeed it.
func (p *primaryCluster) settle(ctx context.Context) (primary string, err error) {
	agrees := func(s api.Status) error {
		if r := s.Primary; r == nil || r.Node == "" || r.NotWritable != "" || primary != "" && r.Node != primary {
			return fmt.Errorf("the role is %+v, and the agents before it name %q", r, primary)
		}
		primary = s.Primary.Node
		return nil
	}
	err = p.await(ctx, func(ctx context.Context) error {
		primary = ""
		if err := p.Reports(ctx, localcluster.In(api.Healthy), p.Protected, agrees); err != nil {
			return err
		}
		return p.configured(ctx, primary)
	})
	return primary, err
}

// configured returns nil if every server waits for a quorum, records with the triggers that it was given, and is read-only unless
// it is the primary.
func (p *primaryCluster) configured(ctx context.Context, primary string) error {
	for _, s := range p.Mesh.Nodes() {
		if err := p.records(ctx, s); err != nil {
			return err
		}
		_, err := localpg.Value[bool](ctx, s, `select true from pg_stat_replication
			where sync_state = 'quorum' and application_name !~ '^healer_receiver_' having count(*) = 2`)
		if err != nil {
			return fmt.Errorf("%s does not wait for a quorum: %w", s.Name(), err)
		}
		if is := writable(ctx, s); is != (s.Name() == primary) {
			return fmt.Errorf("the primary is %s, but %s takes writes: %t", primary, s.Name(), is)
		}
	}
	return nil
}
