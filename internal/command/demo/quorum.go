package demo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"healer/internal/command/demo/show"
	"healer/internal/lab/localcluster"
)

// leastSignUps is how many commits are acknowledged before the last links are cut, and isolatedSignUps how many after.
const leastSignUps, isolatedSignUps = 1000, 100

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

func (r *run) signUp(ctx context.Context) (string, error) {
	r.signUps = r.work.SignUp(r.cluster.Mesh.Node(r.opts.Kill))
	err := r.awaitSignUps(ctx, leastSignUps)
	return fmt.Sprintf("%d commits are acknowledged, and the client goes on", leastSignUps), err
}

func (r *run) awaitSignUps(ctx context.Context, least int) error {
	return localcluster.Await(ctx, func(context.Context) error {
		if n := len(r.signUps.Acknowledged()); n < least {
			return fmt.Errorf("only %d commits have been acknowledged, and the demo needs %d to continue", n, least)
		}
		return nil
	})
}

// isolate is the moment from which no other server gets the node's commits. The other agents still store and confirm
// them, over connections of their own: without a quorum, they would be lost with the node.
func (r *run) isolate(ctx context.Context) (string, error) {
	node := r.opts.Kill
	for _, to := range r.opts.cutOff() {
		if to != r.opts.laggard() {
			r.cluster.Mesh.Link(node, to).Cut()
			r.view.Show(show.Cut{At: r.now(), From: node, To: to})
		}
	}
	err := r.awaitSignUps(ctx, len(r.signUps.Acknowledged())+isolatedSignUps)
	return fmt.Sprintf("%d more commits are acknowledged, which the other agents have stored", isolatedSignUps), err
}

// count waits, because the survivors may apply what their agents have stored after the first recovery.
func (r *run) count(ctx context.Context) (string, error) {
	acknowledged := r.signUps.Acknowledged()
	err := localcluster.Await(ctx, func(ctx context.Context) error {
		present, err := r.fewest(ctx, r.opts.survivors(), acknowledged)
		if err != nil {
			return err
		}
		c := &Commits{Acknowledged: int64(len(acknowledged)), Present: present}
		r.report.Commits = c
		if c.Present < c.Acknowledged {
			return errors.New(c.String())
		}
		return nil
	})
	return fmt.Sprint(r.report.Commits), err
}
