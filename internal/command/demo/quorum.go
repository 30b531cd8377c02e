package demo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"healer/internal/command/demo/show"
	"healer/internal/command/demo/workload"
	"healer/internal/lab/localpg"
)

// leastSignUps is how many commits are acknowledged before the last links are cut.
const leastSignUps = 1000

// withQuorum adds the steps that show quorum commit. The commits are counted while the killed node is still down.
func (r *run) withQuorum(steps []step) []step {
	kill := r.opts.Kill
	before := func(name string, more ...step) {
		steps = slices.Insert(steps, slices.IndexFunc(steps, func(s step) bool { return s.name == name }), more...)
	}
	before("kill",
		step{"commit", fmt.Sprintf("commit on %s as fast as a quorum confirms", kill), time.Minute, r.signUp},
		step{"isolate", fmt.Sprintf("cut the other links of %s too", kill), time.Minute, r.isolate})
	before("return", step{"count", "look for every acknowledged commit on every survivor", time.Minute, r.count})
	return steps
}

func (r *run) signUp(ctx context.Context) (_ string, err error) {
	r.signUps, err = r.work.SignUp(r.opts.Kill)
	if err != nil {
		return "", err
	}
	err = poll(ctx, func(context.Context) error {
		if n := len(r.signUps.Acknowledged()); n < leastSignUps {
			return fmt.Errorf("only %d commits have been acknowledged to the demo's client, and the demo needs %d to continue", n, leastSignUps)
		}
		return nil
	})
	return fmt.Sprintf("%d commits are acknowledged, and the client goes on", leastSignUps), err
}

// isolate is the moment from which a node without a quorum would acknowledge commits that nobody else gets.
func (r *run) isolate(ctx context.Context) (string, error) {
	node := r.opts.Kill
	for _, to := range r.opts.cutOff() {
		if to != r.opts.laggard() {
			r.cluster.Mesh.Link(node, to).Cut()
			r.view.Show(show.Cut{At: r.now(), From: node, To: to})
		}
	}
	return "its commits wait, and none is acknowledged", poll(ctx, func(ctx context.Context) error {
		waits, err := localpg.Value[bool](ctx, r.cluster.Mesh.Node(node), `select exists (select from pg_stat_activity
			where wait_event = 'SyncRep' and query_start < clock_timestamp() - interval '200ms')`)
		if err == nil && !waits {
			err = errors.New("no commit waits")
		}
		return err
	})
}

func (r *run) count(ctx context.Context) (string, error) {
	acknowledged := r.signUps.Acknowledged()
	c := &Commits{Acknowledged: int64(len(acknowledged)), Present: int64(len(acknowledged))}
	for _, n := range r.opts.survivors() {
		present, err := workload.Present(ctx, r.cluster.Mesh.Node(n), acknowledged)
		if err != nil {
			return "", err
		}
		c.Present = min(c.Present, present)
	}
	r.report.Commits = c
	if c.Present < c.Acknowledged {
		return "", errors.New(c.String())
	}
	return c.String(), nil
}
