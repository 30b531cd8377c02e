package linkheal

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/gate"
	"healer/internal/data/unique/duplicate"
	"healer/internal/data/unique/repoint"
	"healer/internal/sql/keyset"
	"healer/internal/workflow/step"
	"healer/postgres/mark"
	"healer/topology"
)

// combineRounds is how many times an attempt combines rows, each time waiting for the children that were in transit meanwhile.
const combineRounds = 6

// marked resolves the duplicates that were skipped and marked (recorded on the servers) while a backlog or a gap was applied.
type marked struct {
	*step.Nodes
	ledger
	peers      []bykey.Peer
	duplicates *duplicate.Settlement
	// away lists the nodes that are not taking part.
	away []string
	// writer is nil until a row is to be written.
	writer *repoint.Writer
	// moved holds the keys that children have lost or gained, and that are not yet among the rows to compare afterwards.
	moved []movedKey
	// refused is why a combination that has started cannot be finished.
	refused error
	// done holds the duplicates whose marks are removed at the end of the attempt. unfinished is set if others need another
	// attempt.
	done       map[string]topology.Duplicate
	unfinished bool
	// partial are tables whose rows may differ on purpose, so that no comparison will ever make them equal.
	partial []topology.TableName
	// lacking has the IDs of the done rows that have not reached all nodes.
	lacking map[string]bool

	combined map[string]bool
	written  int
}

func newMarked(e Engine, nodes *step.Nodes, peers []bykey.Peer, s *duplicate.Settlement) *marked {
	m := &marked{
		Nodes: nodes, ledger: ledger{engine: e}, peers: peers, duplicates: s,
		done: map[string]topology.Duplicate{}, lacking: map[string]bool{}, combined: map[string]bool{},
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

// resolve works on the duplicates that are marked at this point. A combination is finished when no child of the first row is
// found after all nodes have applied each other's commits. Without that wait (barrier), as when another link is down, it can only
// be started.
func (m *marked) resolve(ctx context.Context, barrier bykey.Barrier) (err error) {
	m.unfinished = true
	if err := m.read(ctx, true); err != nil {
		return err
	}
	m.marks = slices.DeleteFunc(m.marks, func(d topology.Duplicate) bool { return !d.Apart() && m.done[d.ID()].State != "" })
	var verdicts []duplicate.Verdict
	for range combineRounds {
		verdicts, err = m.review(ctx)
		if err != nil {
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
		combined := m.combinedEverywhere()
		rows = slices.DeleteFunc(rows, func(d topology.Duplicate) bool { return combined[d.ID()] })
	}
	verdicts, err := m.judge(ctx, rows)
	if err != nil {
		return nil, err
	}
	return verdicts, m.revise(ctx, rows, verdicts)
}

// revise updates the marks of combinations in progress if clients have changed the values by which children reference the rows.
func (m *marked) revise(ctx context.Context, rows []topology.Duplicate, verdicts []duplicate.Verdict) error {
	was := map[string]map[string][2]string{}
	for _, d := range rows {
		was[d.ID()] = d.Referenced
	}
	var made []topology.Duplicate
	for i, v := range verdicts {
		if !combines(v.Duplicate) || maps.Equal(v.Referenced, was[v.ID()]) {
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

// judge decides about the rows. A combination that could not be finished is never started; the operator is asked instead.
func (m *marked) judge(ctx context.Context, rows []topology.Duplicate) ([]duplicate.Verdict, error) {
	if len(rows) == 0 {
		return nil, nil
	}
	verdicts, err := duplicate.Review(ctx, m.duplicates, rows, m.away)
	var fresh []topology.Duplicate
	for _, v := range verdicts {
		if v.Outcome == duplicate.Combine && !combines(v.Duplicate) {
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
			verdicts[i].Outcome, verdicts[i].Why, verdicts[i].Since = duplicate.Ask, "the two rows cannot be merged: "+why.Error(), 0
		} else if _, fits := mark.Duplicate(m.database(), v.Duplicate); !fits {
			verdicts[i].Outcome, verdicts[i].Why = duplicate.Ask, "the two rows cannot be merged, because the key values that other rows reference are too long"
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

// carry marks the new combinations, and then replaces the losing rows.
func (m *marked) carry(ctx context.Context, verdicts []duplicate.Verdict) (res repoint.Result, err error) {
	todo := independent(verdicts)
	if len(todo) == 0 {
		return res, nil
	}
	var begun []topology.Duplicate
	for _, v := range todo {
		if v.Outcome == duplicate.Combine && !combines(v.Duplicate) {
			v.State, m.combined[v.ID()] = topology.DuplicateMerging, true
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

// independent returns the verdicts that remove a row, starting with combinations already in progress. It skips a verdict about
// a row that an earlier verdict removes: if three rows collide, the next round looks at the two that remain.
func independent(verdicts []duplicate.Verdict) (out []duplicate.Verdict) {
	gone := map[row]bool{}
	for _, begun := range []bool{true, false} {
		for _, v := range verdicts {
			first, second := rowOf(v.Duplicate, 0), rowOf(v.Duplicate, 1)
			if combines(v.Duplicate) != begun || v.Outcome != duplicate.Combine && v.Outcome != duplicate.Replace || !begun && (gone[first] || gone[second]) {
				continue
			}
			out, gone[first] = append(out, v), true
		}
	}
	return out
}

// conclude stores the outcome for each duplicate, once no more rows have to be written. It stores it in the duplicate's mark, a
// record on the servers that is kept in the name of a replication origin.
func (m *marked) conclude(ctx context.Context, verdicts []duplicate.Verdict, refused map[string]error) error {
	if err := m.saveAsked(ctx, verdicts); err != nil {
		return err
	}
	var made []topology.Duplicate
	for _, v := range verdicts {
		d := v.Duplicate
		switch why := refused[v.ID()]; {
		case why != nil:
			m.refused = codes.New("duplicate_undecided").
				Remedy("correct those rows, or give one of the two duplicates another unique value; "+
					"then run healer link heal").
				Errorf("%s, and Healer cannot merge them: %w", d, why)
			continue
		case v.Outcome == duplicate.Ask:
			d.State = topology.DuplicateAsked
		case v.Outcome == duplicate.Away && combines(d):
			d.State = topology.DuplicateMerged
		case v.Outcome == duplicate.Away && d.State == topology.DuplicateAsked:
		case v.Outcome == duplicate.Away:
			d.State = topology.DuplicateWaiting
		default:
			d.State = topology.DuplicateComparing
			if v.Outcome == duplicate.Combine {
				d.State = topology.DuplicateMerged
			}
			m.done[d.ID()], m.lacking[d.ID()] = d, v.Lacking
			duplicate.Compare(m.duplicates, v)
		}
		if d.State != v.State || combines(d) && len(m.away) > 0 {
			made = append(made, d)
		}
	}
	return m.set(ctx, made, nil)
}

// saveAsked saves both rows of each new question, because the only node that has one of them may be lost before the operator
// answers.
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

// awaitsComparison reports whether the rows still have to be made equal. In a table that is never compared, it is enough that
// each row is on all nodes or on none.
func (m *marked) awaitsComparison(d topology.Duplicate, uncompared []bykey.RowSet) bool {
	if slices.Contains(m.partial, d.Table) {
		return m.lacking[d.ID()]
	}
	return slices.ContainsFunc(uncompared, func(set bykey.RowSet) bool { return set.Table == d.Table })
}

// end removes the marks of resolved duplicates. The mark of a combination stays while a node is away, because that node may
// bring more children. Rows that no longer collide keep their mark until they are equal, because they may have been skipped
// long ago.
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
	// Keep marks that were made in the meantime: they mean that a node has skipped one of the rows again.
	m.marks = slices.DeleteFunc(m.marks, topology.Duplicate.Apart)
	return m.set(ctx, nil, slices.Collect(maps.Values(m.done)))
}
