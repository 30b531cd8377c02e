package demo

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"healer/config"
	"healer/events"
	"healer/events/natsbus"
	"healer/internal/command/demo/show"
	"healer/internal/command/demo/workload"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
	"healer/internal/setup/initial"
)

func (r *run) startServers(ctx context.Context) (string, error) {
	if err := r.makeDir(ctx); err != nil {
		return "", err
	}
	inst, err := localpg.Prepare(ctx, r.opts.Major)
	if err != nil {
		return "", err
	}
	r.report.PostgresVersion = inst.Version
	opts := localpg.Options{Nodes: r.opts.Nodes, Major: inst.Major, Schema: workload.Schema(), Links: true}
	if r.opts.Dir != "" {
		opts.Dir = filepath.Join(r.dir, "servers")
	}
	if err := os.WriteFile(r.tokenFile(), []byte(rand.Text()+"\n"), 0o600); err != nil {
		return "", err
	}
	own := fmt.Sprintf("commit: %s\napi: {token_file: %q}", r.opts.Commit, r.tokenFile())
	r.cluster, err = localcluster.Start(ctx, opts, localcluster.Options{
		Name: clusterName, Program: r.opts.Program, Dir: r.dir, Settings: initial.Settings(config.EngineNative) + own,
	})
	if err != nil {
		return "", err
	}
	r.onEnd(func() { _ = r.cluster.Close() })
	for _, s := range r.cluster.Mesh.Nodes() {
		r.repeat(ctx, progressEvery, func(ctx context.Context) { r.showProgress(ctx, s) })
	}
	return fmt.Sprintf("PostgreSQL %s on %d nodes", inst.Version, r.opts.Nodes), nil
}

// tokenFile has the agents' token, so that users can try commands that need one.
func (r *run) tokenFile() string { return filepath.Join(r.dir, "api.token") }

func (r *run) startAgents(ctx context.Context) (string, error) {
	if err := r.cluster.StartAgents(); err != nil {
		return "", err
	}
	for _, n := range r.opts.names() {
		r.life(n, func(l *show.Life) { l.Agent = true })
	}
	if err := r.subscribe(ctx); err != nil {
		return "", err
	}
	return fmt.Sprintf("%d agents run, file %s", r.opts.Nodes, r.cluster.Path()), nil
}

// subscribe receives the events through the survivors' NATS servers, because that of the other node
// is killed.
func (r *run) subscribe(ctx context.Context) error {
	var urls []string
	for _, n := range append(r.opts.survivors(), r.opts.Kill) {
		urls = append(urls, "nats://"+r.cluster.Addr(n).NATS)
	}
	// The client is used until the end of the run, not only in this step.
	client, err := natsbus.Dial(context.WithoutCancel(ctx), natsbus.DialOptions{Cluster: clusterName, Name: "healer demo", URLs: urls})
	if err != nil {
		return err
	}
	r.onEnd(client.Close)
	err = r.awaitAgents(ctx, func(context.Context) error {
		if client.Connected() {
			return nil
		}
		return errors.New("cannot connect to the NATS server of any agent")
	})
	if err != nil {
		return err
	}
	_, err = client.Subscribe(context.WithoutCancel(ctx), events.Filter{}, r.saw)
	return err
}

// awaitAgents waits for cond, and gives up as soon as an agent has ended.
func (r *run) awaitAgents(ctx context.Context, cond func(context.Context) error) error {
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	return localcluster.Await(ctx, func(ctx context.Context) error {
		for _, a := range r.cluster.Agents() {
			if err := a.Ended(); err != nil {
				giveUp(err)
				return err
			}
		}
		return cond(ctx)
	})
}

// awaitReady waits until each agent reports the cluster as healthy, each node has a recovery slot
// for each other, and the agents have switched their event triggers on.
func (r *run) awaitReady(ctx context.Context) (string, error) {
	err := r.awaitAgents(ctx, func(ctx context.Context) error {
		return cmp.Or(localcluster.Recording(ctx, r.cluster.Mesh), r.cluster.Healthy(ctx))
	})
	if err != nil {
		return "", err
	}
	for _, n := range r.opts.names() {
		r.life(n, func(l *show.Life) { l.Verdict = "alive" })
	}
	return "every agent calls the cluster healthy", nil
}

func (r *run) startWorkload(ctx context.Context) (string, error) {
	// The writers go on after this step.
	r.work = workload.Start(context.WithoutCancel(ctx), r.cluster.Mesh.Nodes(), uint64(r.begin.UnixNano()))
	r.onEnd(r.work.Stop)
	r.showRates(ctx)
	err := localcluster.Await(ctx, func(context.Context) error {
		for _, s := range r.work.Stats() {
			if s.Transactions < 100 {
				return fmt.Errorf("the demo's workload on %s has run only %d transactions, and the demo needs 100 to continue", s.Node, s.Transactions)
			}
		}
		return nil
	})
	return "all nodes are written", err
}
