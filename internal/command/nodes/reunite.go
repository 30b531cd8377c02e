package nodes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"healer/compare"
	"healer/events"
	"healer/executor"
	"healer/internal/command/verify"
	"healer/internal/merge"
	"healer/internal/repairs"
	"healer/internal/steps"
	"healer/internal/tables"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/rescue"
	"healer/topology"
)

// reunion takes back a node that lacks transactions which others have of it, or whose slots are gone:
// a promoted standby, or a server restored from a backup. Its log cannot be continued, so its rows
// and the others' are made equal, and all read on from there.
type reunion struct {
	*rebuild
	repair *repairs.Repair
	done   *reunited
	specs  []compare.Spec
	merge  *merge.Merge
	// prefer and keep are the operator's choices.
	prefer, keep string
}

// planReunion checks everything that can be checked before anything is changed.
func (m *mesh) planReunion(ctx context.Context, node, why string, catchUp time.Duration) (*reunion, error) {
	r := &reunion{
		rebuild: newRebuild(m, rebuildOptions{node: node, catchUp: catchUp}),
		done:    &reunited{Why: why},
	}
	for _, check := range []func() error{
		func() error { return m.readable(node) }, func() error { return m.majority("") },
		r.fit, r.whole, r.related, r.quiet, r.recovered, r.chooseSource,
		func() error { return r.links(ctx) }, func() error { return r.rights(ctx) },
		func() error { return r.comparable(ctx) },
	} {
		if err := check(); err != nil {
			return nil, err
		}
	}
	peers := strings.Join(r.peers, " and ")
	r.done.Steps = []string{
		fmt.Sprintf("keep %s and %s from reading from each other, until all rows are equal", node, peers),
		fmt.Sprintf("compare all rows: %s gets what it lacks, the others what %s has written since; of two versions the later stands", node, node),
		fmt.Sprintf("set the sequences of %s beyond the rows", node),
		fmt.Sprintf("make new slots, and let %s and %s read from each other from there", node, peers),
		"compare once more what was written meanwhile, see that changes pass both ways, and take " + node + " back",
	}
	return r, nil
}

// related refuses while it is not known from whom a subscription reads that may be the node's, or lead to
// it: it would go on beside the new one.
func (r *reunion) related() error {
	for _, n := range r.seen.Nodes {
		for _, p := range r.seen.Names() {
			if _, unknown := n.UnknownTo(p); !unknown || p != r.o.node && n.Name != r.o.node {
				continue
			}
			return &topology.Fault{
				Class: topology.Transient, Code: string(planner.ProviderUnknown), Node: n.Name,
				Hint: "run the command again once the subscriptions of " + n.Name + " have a connection, or give the node's dsn the host, port and database of the subscription",
				Err:  fmt.Errorf("nothing shows which of its subscriptions reads from %s", p),
			}
		}
	}
	return nil
}

// whole refuses a node whose tables were being filled: what they lack would seem to be deleted.
func (r *reunion) whole() error {
	if !r.barredByUs() {
		return nil
	}
	return &topology.Fault{
		Class: topology.Permanent, Code: topology.BarRebuild, Node: r.o.node, Hint: "rebuild it again: healer node rebuild " + r.o.node + " --dry-run",
		Err: errors.New("its rebuild was not finished, so its tables are not complete"),
	}
}

// recovered refuses while the survivors have different transactions of the node. An earlier run of this
// command has found that they have not, and may have let them read from it again. What a survivor lacks because it does
// not read from the node, the comparison gives it.
func (r *reunion) recovered() error {
	if r.seen.Rebuilding(r.o.node) {
		return nil
	}
	left, err := r.leftOut(r.o.node)
	if err == nil {
		err = executor.Unverified(slices.DeleteFunc(left, func(l events.LeftOut) bool { return l.Reason == string(planner.LinkMissing) }))
	}
	var fault *topology.Fault
	if err == nil || errors.As(err, &fault) && fault.Code == string(planner.SoleSurvivor) {
		return nil
	}
	return &topology.Fault{
		Code: "not_verified", Node: r.o.node, Hint: "let the recovery end, or begin it: healer recovery run --failed " + r.o.node,
		Err: fmt.Errorf("there is no verified recovery of %s: %w", r.o.node, err),
	}
}

// links finds out which subscriptions can read on. The others are made anew, for which a connection string and more
// privileges are needed. Those that read from the node are among them: agents remember by the subscription's oid how
// far its log had been read, and would take what it writes from now on for an older state. An extension gives a new
// subscription the same id, so nothing is remembered by that.
func (r *reunion) links(ctx context.Context) error {
	r.kept = map[engine.Pair]bool{}
	all := true
	for _, p := range r.peers {
		for _, l := range []struct {
			engine.Pair
			into map[string]engine.Link
		}{{engine.Pair{From: p, To: r.o.node}, r.to}, {engine.Pair{From: r.o.node, To: p}, r.back}} {
			may, err := r.Engine.MayContinue(ctx, l.To, l.From)
			if err != nil {
				return err
			}
			may = may && (l.To == r.o.node || r.target().Engine != "")
			if r.kept[l.Pair], all = may, all && may; !may {
				continue
			}
			if l.into[p], _, err = r.Engine.LinkOf(ctx, l.To, l.From); err != nil {
				return err
			}
		}
	}
	if !all {
		err := r.rebuild.links(ctx)
		var fault *topology.Fault
		if errors.As(err, &fault) && fault.Code == engine.CodeUnsupported {
			fault.Hint = "healer doctor names the subscription that is missing or still copies tables: correct that, and run the command again"
		}
		return err
	}
	var err error
	r.tables, err = r.Engine.Replicas(ctx, r.o.node, r.source)
	return err
}

// comparable lists the tables to compare, while it is known who reads from whom.
func (r *reunion) comparable(ctx context.Context) (err error) {
	r.specs, err = tables.Of(ctx, r.Engine, r.pairs(r.seen.Names()))
	if err == nil && len(r.specs) == 0 {
		err = &topology.Fault{Class: topology.Permanent, Code: "nothing_published", Node: r.o.node, Err: errors.New("no table is replicated between the nodes")}
	}
	return err
}

// pairs are the nodes that read from one another.
func (r *reunion) pairs(among []string) (out []engine.Pair) {
	for _, n := range r.seen.Nodes {
		for _, sub := range n.Subscriptions {
			if slices.Contains(among, n.Name) && slices.Contains(among, sub.Provider) {
				out = append(out, engine.Pair{From: sub.Provider, To: n.Name})
			}
		}
	}
	return out
}

// run carries it out. If it is killed, the node stays barred, and the next run begins anew.
func (r *reunion) run(ctx context.Context, replaced string) (err error) {
	r.began = time.Now()
	sends := map[string][]string{}
	for _, n := range r.seen.Names() {
		sends[n] = r.sends(n)
	}
	r.merge, err = merge.New(merge.Options{
		Cluster: r.cfg.Cluster, Node: r.o.node, Engine: r.Engine, Servers: r.Servers, Repair: r.repair, Tables: r.specs, Sends: sends,
		Prefer: r.prefer, Keep: r.keep, Replaced: replaced, Barrier: r.barrier, CatchUp: r.o.catchUp,
		Watch: func() (func(compare.Progress), func()) { return verify.Watch(r.out) },
	})
	if err != nil {
		return err
	}
	defer func() {
		r.done.Report = r.merge.Report()
		r.done.Notes = append(r.done.Notes, r.done.Report.Notes...)
		err = errors.Join(err, r.merge.Close(ctx))
	}()
	end, err := r.alone(ctx)
	if err != nil {
		return err
	}
	defer end()
	if err := r.stillApart(ctx); err != nil {
		return err
	}
	for _, p := range r.peers {
		if err := r.Engine.Bar(ctx, p, r.o.node, topology.BarReadmit, r.target().Identity); err != nil {
			return err
		}
	}
	return r.runStages(ctx, []stage{
		{"fence", r.part},
		{"survey", func(ctx context.Context) error { return r.merge.Survey(ctx, r.seen) }},
		{"compare", r.merge.Apart},
		{"sequences", r.setSequences},
		{"join", r.join},
		{"verify", r.last},
		{"drain", r.drain},
		{"release", r.letIn},
	})
}

// stillApart refuses if another run has taken the node back while this one waited, or if something else is wrong with
// it by now. That nothing is wrong any more proves nothing: its log may have grown past what the others have of it.
func (r *reunion) stillApart(ctx context.Context) error {
	was := r.keptOut()
	if err := r.observe(ctx); err != nil {
		return err
	}
	_, refusal, err := r.refusal(ctx, r.o.node)
	switch {
	case err != nil:
		return err
	case refusal != nil && !refusal.Parted():
		return refused(refusal)
	case refusal == nil && was && !r.keptOut():
		return &topology.Fault{Class: topology.Transient, Code: "not_parted", Node: r.o.node, Err: errors.New("it was taken back meanwhile")}
	}
	return nil
}

// keptOut reports whether a mark keeps others from reading from the node.
func (r *reunion) keptOut() bool {
	return slices.ContainsFunc(r.others(r.o.node), func(n topology.NodeState) bool {
		_, fenced := n.FenceOf(r.o.node)
		_, barred := n.BarOf(r.o.node)
		return fenced || barred
	})
}

// part keeps the node and the others from reading from each other.
func (r *reunion) part(ctx context.Context) error {
	if err := r.fence(ctx); err != nil {
		return err
	}
	if err := r.stop(ctx); err != nil {
		return err
	}
	return r.observe(ctx)
}

// last compares what was written since the first comparison, while all nodes read from each other. A row may still be in the way of what a
// node receives: one that was deleted, and written again, while it was apart.
func (r *reunion) last(ctx context.Context) (err error) {
	if err := r.observe(ctx); err != nil {
		return err
	}
	if r.equal, err = r.committed(ctx); err != nil {
		return err
	}
	servers := map[string]steps.Server{}
	for name, s := range r.Servers {
		servers[name] = s
	}
	run := steps.New(steps.Options{
		Engine: r.Engine, Servers: servers, Wrap: postgres.Wrap, Trigger: func() planner.Trigger { return planner.Trigger{} },
		Repair: r.repair, Conflicts: rescue.LastUpdateWins, Log: slog.New(slog.DiscardHandler),
	})
	defer func() { err = errors.Join(err, run.Close(context.WithoutCancel(ctx))) }()
	applied, err := run.Joined(ctx, r.seen.Names(), r.pairs(r.seen.Names()))
	if err != nil {
		return err
	}
	barrier := func(ctx context.Context) error {
		limited, cancel := context.WithTimeout(ctx, r.o.catchUp)
		defer cancel()
		return late(ctx, limited, applied(limited))
	}
	for again := true; again; {
		if err := r.merge.Joined(ctx, r.seen, barrier); err != nil {
			return err
		}
		if again, err = run.Removed(); err != nil {
			return err
		}
	}
	return nil
}

// join makes new slots, and lets all read from each other from there.
func (r *reunion) join(ctx context.Context) error {
	begins := map[string]topology.LSN{}
	for _, p := range r.peers {
		slot, err := r.newSlot(ctx, engine.Pair{From: p, To: r.o.node}, r.to[p].Slot)
		if err != nil {
			return err
		}
		begins[p] = slot.Confirmed
	}
	if err := r.observe(ctx); err != nil {
		return err
	}
	for _, p := range r.peers {
		old, _ := r.target().From(p)
		if err := r.readOn(ctx, engine.Pair{From: p, To: r.o.node}, r.to[p], old, r.progressOf(p, begins[p])); err != nil {
			return err
		}
	}
	return r.joinBack(ctx)
}

// letIn removes the marks that bar the node, and says that it is back.
func (r *reunion) letIn(ctx context.Context) error {
	err := r.takeBack(ctx, "readmit")
	r.done.Sequences, r.done.Verified, r.done.Event = r.result.Sequences, err == nil, r.result.Event
	r.done.Notes = r.result.Notes
	return err
}

// sends are the publications through which others read from a node.
func (r *reunion) sends(node string) (out []string) {
	for _, n := range r.seen.Nodes {
		if sub, reads := n.From(node); reads {
			out = append(out, sub.Publications...)
		}
	}
	if node == r.o.node {
		for _, l := range r.back {
			out = append(out, l.Publications...)
		}
	} else {
		out = append(out, r.to[node].Publications...)
	}
	slices.Sort(out)
	return slices.Compact(out)
}
