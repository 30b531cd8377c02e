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
	"healer/chaos/report"
	"healer/chaos/scenario"
	"healer/chaos/workload"
	"healer/events"
	"healer/internal/concurrent/beat"
	"healer/internal/lab/localcluster"
	"healer/planner"
)

// followers runs package oneserver, whose clients follow the primary through HAProxy.
type followers struct {
	*run
	clients *oneserver.App
	history oneserver.History
	// silent is why they have not written after the last fault.
	silent error
}

func prepareFollowers(ctx context.Context, r *run) (application, error) {
	ctx, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	port, err := r.lab.StartHAProxy(ctx)
	if err == nil && r.s.Tutorial {
		err = localcluster.Await(ctx, r.telling(r.firstServes))
	}
	if err != nil {
		return nil, err
	}
	o := oneserver.Options{Port: port, Nodes: r.nodes(), Seed: r.s.Seed, OneWriter: r.s.Writers == "primary", Quorum: r.s.Commit == "quorum"}
	o.Savepoints = r.s.Savepoints
	if r.s.ListHosts {
		o.Hosts = r.lab.AllHosts()
	}
	clients, err := oneserver.Prepare(ctx, o)
	if err != nil {
		return nil, err
	}
	return &followers{run: r, clients: clients}, nil
}

func (f *followers) start(ctx context.Context) error {
	f.lim.Vain = max(f.lim.Vain, f.lim.Patience) // a host that has just been started takes a while to return
	f.clients.Start(context.WithoutCancel(ctx), f.out.Run.Start)
	f.line.place, f.line.writes = f.place, f.resumed
	return nil
}

func (f *followers) outlast(ctx context.Context) { f.silent = f.resumed(ctx) }

func (f *followers) stop(context.Context) {
	if f.line != nil { // they were started
		f.clients.Stop()
	}
}

func (f *followers) describe(line *report.Result) map[string]any {
	h := f.history
	line.Writers, line.Commit = cmp.Or(f.s.Writers, "all"), f.s.Commit
	line.Transactions, line.Moves, line.Unsent = len(h.Transactions), len(h.Moves), h.Unsent()
	line.Acknowledged, line.Lost, line.PauseMS = h.Acknowledged(), h.Lost(), h.Pause().Milliseconds()
	line.AtOnce, line.Rebuilt = atOnce(f.out.Run.Faults), rebuilt(f.out.Run.Events)
	return map[string]any{"application.json": h}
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
func (f *followers) place(next fault.Fault) fault.Fault {
	nodes := f.lab.Names()
	primary := slices.Index(nodes, f.clients.Primary())
	for _, name := range []*string{&next.Node, &next.Peer} {
		if i := slices.Index([]scenario.Role{scenario.Primary, scenario.Next, scenario.Third}, scenario.Role(*name)); i >= 0 {
			*name = nodes[(primary+i)%len(nodes)]
		}
	}
	return next
}

// resumed waits until the clients of the primary write again, and returns why they do not.
func (f *followers) resumed(ctx context.Context) error {
	since := time.Since(f.out.Run.Start)
	wrote := f.telling(func(context.Context) error { return f.clients.WroteSince(since) })
	if err := localcluster.AwaitWithin(ctx, f.lim.Settle, wrote); err != nil {
		return errors.Join(err, f.whyNoWrites(ctx))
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

// judge judges what the clients of the primary have seen. Nodes that differ get time to become equal.
// Unlike in other runs, a question to a person excuses nothing.
func (f *followers) judge(ctx context.Context) {
	since := time.Now()
	f.settle(ctx)
	for _, outage := range f.line.outages {
		f.violate("available", "%s", outage)
	}
	if f.silent != nil {
		f.violate("resumed", "after the last fault had ended: %v", f.silent)
	}
	h := &f.history
	*h = f.clients.Stop()
	h.Faults = f.line.faults()
	survivors := slices.DeleteFunc(f.nodes(), func(n workload.Node) bool { return slices.Contains(f.s.Expect.Lost, n.Name) })
	equal := f.telling(func(ctx context.Context) (err error) {
		ctx, cancel := context.WithTimeout(ctx, f.lim.Patience)
		defer cancel()
		h.Ends, err = oneserver.Read(ctx, survivors)
		if err == nil && !h.Equal() {
			err = errors.New("the nodes differ")
		}
		return err
	})
	err := equal(ctx)
	for err != nil && time.Since(since) < f.lim.Settle+comparing && beat.Sleep(ctx, time.Second) {
		err = equal(ctx)
	}
	f.out.status = f.statusText(ctx)
	if strings.Contains(f.out.status, question) {
		f.out.Run.NeedsPerson = append(f.out.Run.NeedsPerson, question)
	}
	if !h.Equal() && strings.Contains(f.out.status, oneserver.Namespace+".") {
		f.out.Run.NeedsPerson = append(f.out.Run.NeedsPerson, "named_rows")
	}
	if h.Ends == nil {
		f.violate("settled", "the clients' tables cannot be read: %v", cmp.Or(err, ctx.Err()))
		return
	}
	for _, v := range oneserver.Judge(*h) {
		f.violate(v.Checker, "%s", v.Detail)
	}
}
