package rejoin

import (
	"context"
	"slices"

	"healer/internal/data/compare/rowsync"
	"healer/internal/rules/term"
	"healer/topology"
)

// Terms is what a rejoin needs to preserve the history written by successive primaries. A term is one node's
// time as the primary.
type Terms struct {
	// OneWriter is set if clients may write only on the primary.
	OneWriter bool
	// Quorum is the one that the node had when it was lost, if every node takes writes under commit: quorum.
	Quorum topology.Quorum
	// ByColumn is set if the conflicts of some tables are merged by column.
	ByColumn bool
	// Primary returns the current primary; empty if there is none.
	Primary func() string
	// ReadOnly makes a node read-only for its clients. It is called only with OneWriter.
	ReadOnly func(ctx context.Context, node string) error
}

// sourceAmong chooses the node whose rows count, other than the excluded ones; empty if there is none.
func (t *Terms) sourceAmong(nodes, excluded []string, obs topology.Observation) string {
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return slices.Contains(excluded, n) })
	return term.Source(obs, nodes, t.Primary(), t.OneWriter)
}

// compareAfterTerms runs the comparison. In tables where a node may have rows from discarded or misordered transactions, the
// source's version wins. In the other tables, evidence decides as usual. restored is false while rows have yet to get the
// source's version, which a later comparison knows only from the present marks.
func (r *Run) compareAfterTerms(ctx context.Context, c comparison) (found rowsync.Outcome, restored bool, _ error) {
	source, tables, err := r.authoritativeTables(ctx, c)
	if err != nil {
		return found, false, err
	}
	bySource := func(s rowsync.Spec) bool {
		return slices.Contains(s.Nodes, source) && slices.ContainsFunc(tables, func(t rowsync.Spec) bool { return t.Name == s.Name })
	}
	rest := slices.DeleteFunc(slices.Clone(c.specs), bySource)
	if len(rest) == len(c.specs) {
		found, err = rowsync.Run(ctx, c.group, rowsync.Tables(rest...), c.mode)
		return found, true, err
	}
	first := slices.DeleteFunc(slices.Clone(c.specs), func(s rowsync.Spec) bool { return !bySource(s) })
	found, err = rowsync.Run(ctx, c.group, rowsync.Tables(first...), r.restoring(c.mode, source, c.group.Names()))
	restored = !slices.ContainsFunc(found.Report.Tables, func(t rowsync.Table) bool {
		t.Differing -= t.Undecided // not even the source's version decides those
		return !tableDone(t, c.named)
	})
	if err != nil || len(rest) == 0 {
		return found, restored, err
	}
	second, err := rowsync.Run(ctx, c.group, rowsync.Tables(rest...), c.mode)
	return rowsync.Joined(found, second), restored, err
}

// authoritativeTables returns the source for a comparison, and the tables in which its rows win. There are no
// such tables without a source.
func (r *Run) authoritativeTables(ctx context.Context, c comparison) (source string, tables []rowsync.Spec, _ error) {
	if r.Terms == nil {
		return "", nil, nil
	}
	obs, nodes := c.group.Seen, c.group.Names()
	exposed, marks, err := r.mayHaveTail(ctx, nodes, obs)
	if err != nil {
		return "", nil, err
	}
	unsettled := slices.ContainsFunc(nodes, func(n string) bool { return term.Unverified(obs, n) })
	source = r.Terms.sourceAmong(nodes, exposed, obs)
	switch {
	case r.Terms.OneWriter && (unsettled || len(exposed) > 0):
		tables = c.specs
	case len(exposed) > 0:
		tables, _ = pending(exposed, topology.Observation{Nodes: []topology.NodeState{{Owed: marks}}}, c.specs)
	}
	return source, tables, nil
}

// mayHaveTail returns those of the nodes whose apply workers may have received discarded transactions, and the servers' records
// of pending comparisons that name the affected tables; see markOthers.
func (r *Run) mayHaveTail(ctx context.Context, nodes []string, obs topology.Observation) (exposed []string, marks []topology.Owed, _ error) {
	for _, origin := range nodes {
		var owed []topology.Owed
		for _, n := range obs.Nodes {
			owed = append(owed, slices.DeleteFunc(slices.Clone(n.Owed), func(o topology.Owed) bool {
				return o.Origin != origin || o.Node == origin || !slices.Contains(nodes, o.Node)
			})...)
		}
		if len(owed) == 0 {
			continue
		}
		tails, err := r.tailMarks(ctx, origin)
		if err != nil {
			return nil, nil, err
		}
		if slices.ContainsFunc(tails, tailMark.leavesOut) {
			marks = append(marks, owed...)
		}
	}
	for _, o := range marks {
		exposed = append(exposed, o.Node)
	}
	return exposed, marks, nil
}
