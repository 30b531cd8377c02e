package soak

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/api"
	"healer/chaos/fault"
	"healer/chaos/internal/oneserver"
	"healer/chaos/scenario"
	"healer/chaos/workload"
	"healer/events"
	"healer/internal/concurrent/beat"
	"healer/internal/lab/localcluster"
	"healer/planner"
)

// follow starts HAProxy, and prepares the clients that follow the primary through it.
func (r *run) follow(ctx context.Context) error {
	port, err := r.lab.StartHAProxy(ctx)
	if err != nil {
		return err
	}
	if r.s.Tutorial {
		if err := localcluster.Await(ctx, r.telling(r.firstServes)); err != nil {
			return err
		}
	}
	o := oneserver.Options{Port: port, Nodes: r.nodes(), Seed: r.s.Seed, OneWriter: r.s.Writers == "primary", Quorum: r.s.Commit == "quorum"}
	o.Savepoints = r.s.Savepoints
	if r.s.ListHosts {
		o.Hosts = r.lab.AllHosts()
	}
	r.followers, err = oneserver.Prepare(ctx, o)
	return err
}

// firstServes hands the role to the first node, at which the plots aim. On a busy machine another may have been ready
// for the election sooner.
func (r *run) firstServes(ctx context.Context) error {
	first := r.lab.Names()[0]
	s, err := r.lab.Cluster().Status(ctx, first)
	if err != nil {
		return err
	}
	if s.Primary == nil || s.Primary.Node == "" {
		return errors.New("there is no primary")
	}
	if s.Primary.Node != first {
		if _, _, err := r.lab.Switchover(ctx, s.Primary.Node, first); err != nil {
			return err
		}
	}
	return r.lab.Healthy(ctx)
}

// place replaces the roles beside the primary by the nodes that have them now.
func (r *run) place(f fault.Fault) fault.Fault {
	nodes := r.lab.Names()
	primary := slices.Index(nodes, r.followers.Primary())
	for _, name := range []*string{&f.Node, &f.Peer} {
		if i := slices.Index([]scenario.Role{scenario.Primary, scenario.Next, scenario.Third}, scenario.Role(*name)); i >= 0 {
			*name = nodes[(primary+i)%len(nodes)]
		}
	}
	return f
}

// resumed waits until the clients of the primary write again, and returns why they do not.
func (r *run) resumed(ctx context.Context) error {
	if r.followers == nil {
		return nil
	}
	since := time.Since(r.out.Run.Start)
	wrote := r.telling(func(context.Context) error { return r.followers.WroteSince(since) })
	if err := localcluster.AwaitWithin(ctx, r.lim.Settle, wrote); err != nil {
		return errors.Join(err, r.whyNoWrites(ctx))
	}
	return nil
}

// whyNoWrites returns what the agents say is wrong. Some may be down or hang.
func (r *run) whyNoWrites(ctx context.Context) error {
	var errs []error
	for _, node := range r.lab.Names() {
		s, err := r.lab.Cluster().Status(ctx, node)
		if err == nil {
			err = localcluster.In(api.Healthy)(s)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("agent of %s: %w", node, err))
		}
	}
	return errors.Join(errs...)
}

// rebuilt returns the node of each rebuild that was finished.
func rebuilt(all []events.Event) (nodes []string) {
	for _, e := range all {
		var back events.Rejoined
		if e.Kind() == events.NodeRejoined && json.Unmarshal(e.Data, &back) == nil && back.Run == string(planner.Rebuild) {
			nodes = append(nodes, back.Node)
		}
	}
	return nodes
}

// judgeFollowers judges what the clients of the primary have seen. Nodes that differ get time to become equal.
// Unlike in other runs, a question to a person excuses nothing.
func (r *run) judgeFollowers(ctx context.Context, since time.Time) {
	if r.followers == nil {
		return
	}
	h := &r.out.followed
	*h = r.followers.Stop()
	h.Faults = r.line.faults()
	survivors := slices.DeleteFunc(r.nodes(), func(n workload.Node) bool { return slices.Contains(r.s.Expect.Lost, n.Name) })
	equal := r.telling(func(ctx context.Context) (err error) {
		ctx, cancel := context.WithTimeout(ctx, r.lim.Patience)
		defer cancel()
		h.Ends, err = oneserver.Read(ctx, survivors)
		if err == nil && !h.Equal() {
			err = errors.New("the nodes differ")
		}
		return err
	})
	err := equal(ctx)
	for err != nil && time.Since(since) < r.lim.Settle+comparing && beat.Sleep(ctx, time.Second) {
		err = equal(ctx)
	}
	r.out.status = r.statusText(ctx)
	if strings.Contains(r.out.status, question) {
		r.out.Run.NeedsPerson = append(r.out.Run.NeedsPerson, question)
	}
	if !h.Equal() && strings.Contains(r.out.status, oneserver.Namespace+".") {
		r.out.Run.NeedsPerson = append(r.out.Run.NeedsPerson, "named_rows")
	}
	if h.Ends == nil {
		r.violate("settled", "the clients' tables cannot be read: %v", cmp.Or(err, ctx.Err()))
		return
	}
	for _, v := range oneserver.Judge(*h) {
		r.violate(v.Checker, "%s", v.Detail)
	}
}
