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
	"healer/events"
	"healer/internal/lab/localcluster"
	"healer/planner"
)

// followers runs package oneserver, whose clients follow the primary through HAProxy.
type followers struct {
	*run
	clients *oneserver.App
	history oneserver.History
}

func prepareFollowers(ctx context.Context, r *run) (application, error) {
	ctx, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	port, err := r.lab.StartHAProxy(ctx)
	if err == nil && r.s.Tutorial {
		err = r.await(ctx, r.firstServes)
	}
	if err != nil {
		return nil, err
	}
	o := oneserver.Options{Port: port, Run: r.scene(), OneWriter: r.s.Writers == "primary", Quorum: r.s.Commit == "quorum"}
	o.Savepoints = r.s.Savepoints
	if r.s.ListHosts {
		o.Hosts = r.lab.AllHosts()
	}
	clients, err := oneserver.Prepare(ctx, o)
	return &followers{run: r, clients: clients}, err
}

func (f *followers) start(ctx context.Context) error {
	f.lim.Vain = max(f.lim.Vain, f.lim.Patience) // a host that has just been started takes a while to return
	f.write(ctx, f.clients.Clients(f.out.Run.Start))
	f.line.place, f.line.writes = f.place, f.resumed
	return nil
}

func (f *followers) outlast(ctx context.Context) { f.silent = f.resumed(ctx) }

func (f *followers) describe(line *report.Result) map[string]any {
	h := f.history
	line.Writers, line.Commit = cmp.Or(f.s.Writers, "all"), f.s.Commit
	line.Transactions, line.Moves, line.PauseMS = len(h.Transactions), len(h.Moves), h.Pause().Milliseconds()
	line.Acknowledged, line.Unsent, line.Lost = h.Count()
	line.AtOnce = atOnce(f.out.Run.Faults)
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
	wrote := func(context.Context) error { return f.clients.WroteSince(since) }
	if err := f.await(ctx, wrote); err != nil {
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
	for _, outage := range f.line.outages.All() {
		f.violate("available", "%s", outage)
	}
	h := &f.history
	err := f.poll(ctx, f.lim.Settle+comparing-time.Since(since), f.patiently(func(ctx context.Context) (err error) {
		*h, err = f.clients.Read(ctx, f.survivors())
		if err == nil && !h.Equal() {
			err = errors.New("the nodes differ")
		}
		return err
	}))
	h.Faults = f.line.faults()
	if said := f.hearQuestions(ctx, question); !h.Equal() && strings.Contains(said, oneserver.Namespace+".") {
		f.needs(namedRows)
	}
	if h.Ends == nil {
		f.violate("settled", "the clients' tables cannot be read: %v", cmp.Or(err, ctx.Err()))
		return
	}
	f.found(oneserver.Judge(*h)...)
}
