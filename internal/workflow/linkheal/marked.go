package linkheal

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/keyset"
	"healer/internal/data/repair/gate"
	"healer/internal/data/unique/duplicate"
	"healer/internal/data/unique/repoint"
	"healer/internal/workflow/step"
	"healer/postgres/mark"
	"healer/topology"
)

// mergeRounds is how often an attempt merges, and waits for the children that were on their way meanwhile.
const mergeRounds = 6

// marked settles the duplicates that links and gaps have left out and marked.
type marked struct {
	*step.Nodes
	ledger
	peers      []bykey.Peer
	settlement *duplicate.Settlement
	// away are the nodes that take no part.
	away []string
	// writer is nil until a row is to be written.
	writer *repoint.Writer
	// moved are the keys that children have lost or got since they were last contested.
	moved []movedKey
	// refused is why a merge that has begun cannot be finished.
	refused error
	// done are the rows whose marks end with the attempt, unfinished is set if others have to be worked on again.
	done       map[string]topology.Duplicate
	unfinished bool
	// partial are tables whose rows may differ on purpose, so that no comparison will ever make them equal.
	partial []topology.TableName
	// lacking has the IDs of the done rows that have not reached all nodes.
	lacking map[string]bool

	merged  map[string]bool
	written int
}

func newMarked(e Engine, nodes *step.Nodes, peers []bykey.Peer, s *duplicate.Settlement) *marked {
	m := &marked{
		Nodes: nodes, ledger: ledger{engine: e}, peers: peers, settlement: s,
		done: map[string]topology.Duplicate{}, lacking: map[string]bool{}, merged: map[string]bool{},
	}
	for _, p := range peers {
		m.nodes = append(m.nodes, p.Node)
	}
	obs, fenced := nodes.Observation(), nodes.FencedOff(m.nodes)
	m.away = slices.DeleteFunc(obs.Names(), func(n string) bool {
		return slices.Contains(m.nodes, n) && !slices.Contains(fenced, n) && !obs.Rebuilding(n)
	})
	return m
}

// settle works on the rows that are marked by now. A merge is over when no child is found after a barrier. Without a
// barrier, as when another link is down, it is only begun.
func (m *marked) settle(ctx context.Context, barrier bykey.Barrier) (err error) {
	m.unfinished = true
	if err := m.read(ctx, true); err != nil {
		return err
	}
	m.marks = slices.DeleteFunc(m.marks, func(d topology.Duplicate) bool { return !d.Apart() && m.done[d.ID()].State != "" })
	var verdicts []duplicate.Verdict
	for range mergeRounds {
		if verdicts, err = m.review(ctx); err != nil {
			return err
		}
		res, err := m.carry(ctx, verdicts)
		if err != nil || barrier == nil && !res.Caused {
			return err
		}
		if barrier == nil {
			continue
		}
		if !res.Again {
			if err := m.contestLacking(ctx, verdicts); err != nil {
				return err
			}
			m.unfinished = false
			return m.conclude(ctx, verdicts, res.Refused)
		}
		if err := barrier(ctx); err != nil {
			return err
		}
		if err := m.read(ctx, false); err != nil {
			return err
		}
	}
	return m.contestLacking(ctx, verdicts)
}

func (m *marked) review(ctx context.Context) ([]duplicate.Verdict, error) {
	made, ended := shortened(topology.LeadingDuplicates(m.marks))
	if err := m.set(ctx, made, ended); err != nil {
		return nil, err
	}
	rows := topology.LeadingDuplicates(m.marks)
	if len(m.away) > 0 { // these only wait for the node that is away
		merged := m.mergedEverywhere()
		rows = slices.DeleteFunc(rows, func(d topology.Duplicate) bool { return merged[d.ID()] })
	}
	verdicts, err := m.judge(ctx, rows)
	if err != nil {
		return nil, err
	}
	return verdicts, m.revise(ctx, rows, verdicts)
}

// revise marks it if clients have changed the values by which children mean the rows of a merge that has begun.
func (m *marked) revise(ctx context.Context, rows []topology.Duplicate, verdicts []duplicate.Verdict) error {
	was := map[string]map[string][2]string{}
	for _, d := range rows {
		was[d.ID()] = d.Referenced
	}
	var made []topology.Duplicate
	for i, v := range verdicts {
		if !merges(v.Duplicate) || maps.Equal(v.Referenced, was[v.ID()]) {
			continue
		}
		if _, fits := mark.Duplicate(m.database(), v.Duplicate); fits {
			made = append(made, v.Duplicate)
		} else {
			verdicts[i].Referenced = was[v.ID()]
		}
	}
	return m.set(ctx, made, nil)
}

// judge decides about the rows. A merge that could not be finished is not begun, but is a question.
func (m *marked) judge(ctx context.Context, rows []topology.Duplicate) ([]duplicate.Verdict, error) {
	if len(rows) == 0 {
		return nil, nil
	}
	verdicts, err := duplicate.Review(ctx, m.settlement, rows, m.away)
	var fresh []topology.Duplicate
	for _, v := range verdicts {
		if v.Outcome == duplicate.Merge && !merges(v.Duplicate) {
			fresh = append(fresh, v.Duplicate)
		}
	}
	if err != nil || len(fresh) == 0 {
		return verdicts, err
	}
	if err := m.openWriter(ctx); err != nil {
		return nil, err
	}
	refused, err := m.writer.Rehearse(ctx, fresh)
	for i, v := range verdicts {
		if why := refused[v.ID()]; why != nil {
			verdicts[i].Outcome, verdicts[i].Why, verdicts[i].Since = duplicate.Ask, "they cannot be merged: "+why.Error(), 0
		} else if _, fits := mark.Duplicate(m.database(), v.Duplicate); !fits {
			verdicts[i].Outcome, verdicts[i].Why = duplicate.Ask, "the values that other rows refer to are too long to merge them"
			verdicts[i].Referenced, verdicts[i].Since = nil, 0
		}
	}
	return verdicts, err
}

// database is the longest name that the database has on a node.
func (m *marked) database() string {
	return slices.MaxFunc(m.Observation().Nodes, func(a, b topology.NodeState) int { return len(a.Database) - len(b.Database) }).Database
}

func (m *marked) openWriter(ctx context.Context) (err error) {
	if m.writer == nil {
		m.writer, err = repoint.Open(ctx, m.peers, repoint.Options{
			Merging: func(ctx context.Context, d topology.Duplicate) error { return m.set(ctx, []topology.Duplicate{d}, nil) },
			Moved: func(table topology.TableName, columns []string, key keyset.Key) {
				m.moved = append(m.moved, movedKey{table: table, columns: columns, key: key})
			},
		})
	}
	return err
}

// carry marks the merges, and then has rows give way.
func (m *marked) carry(ctx context.Context, verdicts []duplicate.Verdict) (res repoint.Result, err error) {
	todo := independent(verdicts)
	if len(todo) == 0 {
		return res, nil
	}
	var begun []topology.Duplicate
	for _, v := range todo {
		if v.Outcome == duplicate.Merge && !merges(v.Duplicate) {
			v.State, m.merged[v.ID()] = topology.DuplicateMerging, true
			begun = append(begun, v.Duplicate)
		}
	}
	if err := cmp.Or(m.openWriter(ctx), m.set(ctx, begun, nil)); err != nil {
		return res, err
	}
	res, err = m.writer.Carry(ctx, todo)
	m.written, res.Again = m.written+res.Rows, res.Again || len(begun) > 0
	return res, cmp.Or(err, m.contestMoved(ctx))
}

// independent returns the verdicts by which a row gives way, those of merges that have begun first. It leaves out those
// about a row that gives way by an earlier one: of three rows, the next round looks at the two that are left.
func independent(verdicts []duplicate.Verdict) (out []duplicate.Verdict) {
	gone := map[row]bool{}
	for _, begun := range []bool{true, false} {
		for _, v := range verdicts {
			first, second := rowOf(v.Duplicate, 0), rowOf(v.Duplicate, 1)
			if merges(v.Duplicate) != begun || v.Outcome != duplicate.Merge && v.Outcome != duplicate.Replace || !begun && (gone[first] || gone[second]) {
				continue
			}
			out, gone[first] = append(out, v), true
		}
	}
	return out
}

// conclude marks what has become of the rows, once there is nothing to write.
func (m *marked) conclude(ctx context.Context, verdicts []duplicate.Verdict, refused map[string]error) error {
	if err := m.saveAsked(ctx, verdicts); err != nil {
		return err
	}
	var made []topology.Duplicate
	for _, v := range verdicts {
		d := v.Duplicate
		switch why := refused[v.ID()]; {
		case why != nil:
			m.refused = &topology.Fault{
				Code: "duplicate_undecided", Hint: "remove the cause, and run healer link heal", Err: fmt.Errorf("%s, and cannot be settled: %w", d, why),
			}
			continue
		case v.Outcome == duplicate.Ask:
			d.State = topology.DuplicateAsked
		case v.Outcome == duplicate.Away && merges(d):
			d.State = topology.DuplicateMerged
		case v.Outcome == duplicate.Away && d.State == topology.DuplicateAsked:
		case v.Outcome == duplicate.Away:
			d.State = topology.DuplicateWaiting
		default:
			if d.State = topology.DuplicateComparing; v.Outcome == duplicate.Merge {
				d.State = topology.DuplicateMerged
			}
			m.done[d.ID()], m.lacking[d.ID()] = d, v.Lacking
			duplicate.Compare(m.settlement, v)
		}
		if d.State != v.State || merges(d) && len(m.away) > 0 {
			made = append(made, d)
		}
	}
	return m.set(ctx, made, nil)
}

// saveAsked saves both rows of each new question: the only node that has one of them may be lost before the answer.
func (m *marked) saveAsked(ctx context.Context, verdicts []duplicate.Verdict) error {
	var versions []gate.Saved
	for _, v := range verdicts {
		for i, row := range v.Rows {
			if v.Outcome != duplicate.Ask || v.State == topology.DuplicateAsked {
				break
			}
			s := gate.Saved{
				Table: v.Table, KeyColumns: v.Columns, Key: v.Keys[i], Node: v.Rows[1-i].Node, Fate: gate.Discarded, Reason: string(conflict.Deferred),
				Author: row.Write().Author, At: row.Write().Time(), SavedAt: time.Now(), Columns: slices.Sorted(maps.Keys(row.Values)),
			}
			for _, name := range s.Columns {
				s.Values = append(s.Values, row.Values[name])
			}
			s.Compared = s.Columns
			versions = append(versions, s)
		}
	}
	if len(versions) == 0 || m.Repair == nil {
		return nil
	}
	return m.Repair.Save(ctx, versions)
}

func (m *marked) noteSkipped(all []rowsync.Skipped) {
	for _, t := range all {
		if t.Kind == rowsync.SkippedPartial {
			m.partial = append(m.partial, t.Table)
		}
	}
}

// awaitsComparison reports whether the rows are still to be made equal. In a table that is never compared it has to do that
// each is on all nodes or on none.
func (m *marked) awaitsComparison(d topology.Duplicate, uncompared []bykey.RowSet) bool {
	if slices.Contains(m.partial, d.Table) {
		return m.lacking[d.ID()]
	}
	return slices.ContainsFunc(uncompared, func(set bykey.RowSet) bool { return set.Table == d.Table })
}

// end removes the marks of the rows that are settled. That of a merge stays for a node that is away, which may bring
// children. Rows that no longer collide keep theirs until they are equal: it may be long since they were left out.
func (m *marked) end(ctx context.Context, uncompared []bykey.RowSet) error {
	maps.DeleteFunc(m.done, func(_ string, d topology.Duplicate) bool {
		if d.State == topology.DuplicateMerged {
			return len(m.away) > 0
		}
		differs := m.awaitsComparison(d, uncompared)
		m.unfinished = m.unfinished || differs
		return differs
	})
	if len(m.done) == 0 {
		return nil
	}
	if err := m.read(ctx, true); err != nil {
		return err
	}
	// A mark that was made since means that a node has left one of the rows out again.
	m.marks = slices.DeleteFunc(m.marks, topology.Duplicate.Apart)
	return m.set(ctx, nil, slices.Collect(maps.Values(m.done)))
}
