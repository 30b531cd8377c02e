package steps

import (
	"context"
	"fmt"
	"slices"

	"healer/executor"
	"healer/internal/data/keyset"
	"healer/internal/data/rowsync/bykey"
	"healer/internal/data/unblock"
	"healer/internal/parallel"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// checkVerify: never done before. Nothing durable records it but the absence of a gap mark, and
// then there is no verify step.
func (r *Run) checkVerify(context.Context, planner.Plan, planner.Step) (bool, string, error) {
	return false, "", nil
}

// applyVerify checks that the survivors are equal: first their progress on disk, then, behind a
// barrier, the rows that the gaps touched.
func (r *Run) applyVerify(ctx context.Context, p planner.Plan, _ planner.Step) (executor.Result, error) {
	if err := r.complete(p); err != nil {
		return executor.Result{}, err
	}
	if err := r.atWatermark(ctx, p); err != nil {
		return executor.Result{}, err
	}
	var touched []*keyset.Touched
	for _, pl := range p.Lanes {
		l, err := r.laneOf(p, planner.Step{Target: pl.Target})
		if err != nil {
			return executor.Result{}, err
		}
		l.mu.Lock()
		if l.touched != nil {
			touched = append(touched, l.touched)
		}
		l.mu.Unlock()
	}
	if len(touched) == 0 && len(r.removedRows()) == 0 {
		said := "no row was touched"
		if slices.ContainsFunc(p.Lanes, func(l planner.Lane) bool { return l.Rows }) {
			said = "the rows were compared when they were carried"
		}
		return executor.Result{Evidence: fmt.Sprintf("every survivor is at %s and %s", p.Watermark, said)}, nil
	}
	report, err := r.compare(ctx, p, touched)
	r.noteCompared(append(touched, r.removedRows()...))
	r.mu.Lock()
	r.found.Merge(report.Conflicts)
	conflicts := r.found.First(topology.ListedConflicts)
	r.mu.Unlock()
	if err != nil {
		return executor.Result{Conflicts: &conflicts}, err
	}
	for _, t := range r.Uncompared() {
		_ = t.Close() // they have been compared
	}
	said := fmt.Sprintf("every survivor is at %s; %d touched rows compared on %d nodes, %d differed, %d repaired",
		p.Watermark, report.Rows, len(p.Survivors), report.Differing, report.Repaired)
	discarded, repaired, err := r.settleDiscarded(ctx, p, touched)
	if discarded > 0 {
		said += fmt.Sprintf("; %d more repaired of %d transactions that survivors had discarded", repaired, discarded)
	}
	return executor.Result{
		Evidence:  said,
		Conflicts: &conflicts,
		Figures: map[string]int64{
			executor.FigureCompared: report.Rows,
			executor.FigureRepaired: report.Repaired + repaired,
		},
	}, err
}

// atWatermark checks each survivor's progress on disk: laggards have their gap, and the others have
// not moved since the fences.
func (r *Run) atWatermark(ctx context.Context, p planner.Plan) error {
	return parallel.Each(p.Survivors, func(_ int, node string) error {
		_, sub, err := r.seen(p, node)
		if err != nil {
			return err
		}
		at, err := r.Engine.Progress(ctx, node, sub.Origin, true)
		if err != nil {
			return err
		}
		lane, lagged := p.Lane(node)
		if (lagged && at < lane.To) || (!lagged && at != sub.Progress) {
			return &topology.Fault{
				Class: topology.Permanent, Code: "off_watermark", Node: node,
				Hint: "replication origin " + sub.Origin + " was changed by hand or by another program: healer status",
				Err:  fmt.Errorf("progress of %s is %s, was %s at the fence, the watermark is %s", p.Node, at, sub.Progress, p.Watermark),
			}
		}
		return nil
	})
}

// compare runs rescue.Verify over a connection to each survivor. It repeats that if rows were
// removed meanwhile, because some of them may have been compared already.
func (r *Run) compare(ctx context.Context, p planner.Plan, touched []*keyset.Touched) (all bykey.VerifyReport, err error) {
	for removed := 1; removed > 0 && err == nil; {
		removed = 0
		var report bykey.VerifyReport
		report, err = r.compareOnce(ctx, p, append(slices.Clip(touched), r.removedRows()...), &removed)
		all.Rows, all.Tables = report.Rows, report.Tables
		all.Differing += report.Differing
		all.Repaired += report.Repaired
		all.Conflicts.Merge(report.Conflicts)
	}
	return all, err
}

func (r *Run) compareOnce(ctx context.Context, p planner.Plan, touched []*keyset.Touched, removed *int) (bykey.VerifyReport, error) {
	peers, err := r.peers(ctx, p)
	defer closeAll(ctx, peers)
	if err != nil {
		return bykey.VerifyReport{}, err
	}
	resolution, err := r.resolution(ctx, p)
	if err != nil {
		return bykey.VerifyReport{}, err
	}
	report, err := bykey.Verify(ctx, peers, touched, r.barrier(p, touched, removed), bykey.Policy{
		Conflicts: resolution, Repairing: r.markUnsent(p),
	})
	return report, r.Wrap("", err)
}

// peers opens a connection to each survivor. On an error it returns those that are open already.
func (r *Run) peers(ctx context.Context, p planner.Plan) (peers []bykey.Peer, err error) {
	var tables map[string][]topology.TableName
	err = parallel.All(
		func() (err error) { peers, err = r.sessions(ctx, p.Survivors); return err },
		func() (err error) { tables, err = r.tables(ctx, p); return err })
	if err != nil {
		return peers, err
	}
	apart := r.apart(p)
	for i := range peers {
		peer := &peers[i]
		peer.Tables = tables[peer.Node]
		peer.Apart = slices.Contains(apart, peer.Node)
		peer.Removing = r.markUnsent(p)
		if peer.Apart {
			peer.Removing = r.takeFrom(peer.Node, peer.Removing)
		}
	}
	return peers, nil
}

// takeFrom remembers rows that are removed from a node that others are fenced off from: else it would seem to
// have deleted them.
func (r *Run) takeFrom(node string, then func(context.Context, bykey.RowSet) error) func(context.Context, bykey.RowSet) error {
	return func(ctx context.Context, rows bykey.RowSet) error {
		r.mu.Lock()
		r.removed = append(r.removed, unblock.Taken(node, rows))
		r.mu.Unlock()
		return then(ctx, rows)
	}
}

// sessions opens one to each observed node, for all tables. On an error it returns those that are open.
func (r *Run) sessions(ctx context.Context, nodes []string) ([]bykey.Peer, error) {
	peers := make([]bykey.Peer, len(nodes))
	err := parallel.Each(nodes, func(i int, node string) error {
		n, err := r.observed(node)
		if err != nil {
			return err
		}
		conn, err := r.session(ctx, node)
		if err == nil {
			peers[i] = r.Repair.Peer(n, conn)
		}
		return err
	})
	return slices.DeleteFunc(peers, func(p bykey.Peer) bool { return p.Conn == nil }), err
}

func closeAll(ctx context.Context, peers []bykey.Peer) {
	for _, peer := range peers {
		_ = peer.Conn.Close(context.WithoutCancel(ctx))
	}
}

// mutual lists both directions of every pair of nodes.
func mutual(nodes []string) []engine.Pair {
	var pairs []engine.Pair
	for _, a := range nodes {
		for _, b := range nodes {
			if a != b {
				pairs = append(pairs, engine.Pair{From: a, To: b})
			}
		}
	}
	return pairs
}
