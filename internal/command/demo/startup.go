package demo

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"healer/events"
	"healer/events/natsbus"
	"healer/internal/command/demo/show"
	"healer/internal/command/demo/workload"
	"healer/internal/concurrent/beat"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

func (r *run) startServers(ctx context.Context) (string, error) {
	if err := r.makeDir(); err != nil {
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
	agents, err := r.agentOptions()
	if err != nil {
		return "", err
	}
	r.cluster, err = localcluster.Start(ctx, opts, agents)
	if err != nil {
		return "", err
	}
	r.onEnd(func() { _ = r.cluster.Close() })
	r.startPolling(ctx)
	return fmt.Sprintf("PostgreSQL %s on %d nodes", inst.Version, r.opts.Nodes), nil
}

// agentOptions gives the agents a token, so that users can try commands that need one.
func (r *run) agentOptions() (localcluster.Options, error) {
	token := filepath.Join(r.dir, "api.token")
	program, err := r.program()
	settings := fmt.Sprintf("commit: %s\napi: {token_file: %q}", r.opts.Commit, token)
	return localcluster.Options{Name: clusterName, Program: program, Dir: r.dir, Settings: settings},
		errors.Join(err, os.WriteFile(token, []byte(rand.Text()+"\n"), 0o600))
}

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
	err = poll(ctx, func(context.Context) error {
		if client.Connected() {
			return nil
		}
		if err := r.agentsEnded(); err != nil {
			return err
		}
		return errors.New("cannot connect to the NATS server of any agent")
	})
	if err != nil {
		return err
	}
	_, err = client.Subscribe(context.WithoutCancel(ctx), events.Filter{}, r.saw)
	return err
}

// agentsEnded is an error if an agent has ended that should run.
func (r *run) agentsEnded() error {
	for _, n := range r.opts.names() {
		if err := r.cluster.Agent(n).Ended(); err != nil {
			return final{err}
		}
	}
	return nil
}

// awaitReady waits until each agent reports the cluster as healthy, and each node has a recovery
// slot for each other.
func (r *run) awaitReady(ctx context.Context) (string, error) {
	err := poll(ctx, func(ctx context.Context) error {
		if err := r.agentsEnded(); err != nil {
			return err
		}
		return r.cluster.Healthy(ctx)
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
	nodes := make([]workload.Node, 0, r.opts.Nodes)
	for _, s := range r.cluster.Mesh.Nodes() {
		nodes = append(nodes, workload.Node{Name: s.Name(), On: s})
	}
	r.work = workload.New(workload.Options{Nodes: nodes, Seed: uint64(r.begin.UnixNano())})
	life, cancel := context.WithCancel(context.WithoutCancel(ctx))
	r.work.Start(life)
	r.showRates(life)
	r.onEnd(func() { cancel(); r.work.Stop() })
	err := poll(ctx, func(context.Context) error {
		for _, s := range r.work.Stats() {
			if s.Transactions < 100 {
				return fmt.Errorf("the demo's workload on %s has run only %d transactions, and the demo needs 100 to continue", s.Node, s.Transactions)
			}
		}
		return nil
	})
	return "all nodes are written", err
}

// showRates updates the rates in the view until life ends.
func (r *run) showRates(life context.Context) {
	var showing sync.WaitGroup
	r.onEnd(showing.Wait)
	showing.Go(func() {
		before, at := r.work.Stats(), time.Now()
		for life.Err() == nil {
			beat.Sleep(life, ratesEvery)
			now, stats := time.Now(), r.work.Stats()
			u := show.Rates{At: r.now()}
			for i, s := range stats {
				u.Nodes = append(u.Nodes, show.Rate{
					Node: s.Node, Total: s.Transactions,
					PerSecond: float64(s.Transactions-before[i].Transactions) / now.Sub(at).Seconds(),
				})
			}
			before, at = stats, now
			r.view.Show(u)
		}
	})
}
