package linkheal

import (
	"context"
	"slices"

	"healer/internal/data/unique/duplicate"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// Foresee returns what a run of the plan would decide about the duplicates that are recorded on the servers, and about the first
// duplicate on each stopped link if that would be recorded too. It changes nothing and takes no lock.
func (r Run) Foresee(ctx context.Context, p planner.Plan) ([]duplicate.Verdict, error) {
	o := r.options(p).among(r.nodes, stoppedOf(p))
	peers, err := r.nodes.Peers(ctx, o.Nodes)
	defer step.ClosePeers(ctx, peers)
	if err != nil {
		return nil, err
	}
	duplicates, err := duplicate.Open(ctx, peers, o.rules(r.nodes))
	if err != nil {
		return nil, postgres.Wrap("", err)
	}
	m := newMarked(r.engine, r.nodes, peers, duplicates)
	if err := m.read(ctx, true); err != nil {
		return nil, err
	}
	first, err := r.FirstRows(ctx, p)
	if err != nil {
		return nil, err
	}
	first = slices.DeleteFunc(first, func(d topology.Duplicate) bool {
		return slices.Equal(d.Keys[0], d.Keys[1]) || !duplicate.Defers(duplicates, d.Table)
	})
	verdicts, err := m.judge(ctx, topology.LeadingDuplicates(slices.Concat(m.marks, first)))
	return verdicts, postgres.Wrap("", err)
}

// FirstRows returns the two rows at which each link of the plan has stopped. They may have the same key.
func (r *Resolver) FirstRows(ctx context.Context, p planner.Plan) (out []topology.Duplicate, err error) {
	for _, l := range stoppedOf(p) {
		_, sub, err := r.nodes.Subscription(l.To, l.From)
		if err != nil {
			return nil, err
		}
		found, err := r.duplicate(ctx, r.nodes.Observation(), l.To, sub)
		if err != nil {
			return nil, err
		}
		if found != nil {
			out = append(out, duplicate.AsMarked(*found, l.From, l.To))
		}
	}
	return out, nil
}

// Question returns the refusal by which the status shows two rows that an operator has to choose between.
func Question(d topology.Duplicate) planner.Refusal {
	return planner.Refusal{
		Reason: "duplicate_undecided", Node: d.Nodes[1], Why: d.String() + "; all other rows are replicated",
		Remedy: duplicate.KeepBoth + duplicate.OrChoose(d.Nodes[0], d.Nodes[1]),
	}
}
