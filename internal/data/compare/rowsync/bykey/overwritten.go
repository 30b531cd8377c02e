package bykey

import (
	"context"
	"errors"
	"slices"
	"strconv"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/repair/gate"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// Overwritten lists rows in which the node Author had its own write overwritten by an older UPDATE from another node.
type Overwritten struct {
	RowSet
	Author string
	// At maps the ID of each key to the commit timestamp of the overwritten write.
	At map[string]int64
}

func (o Overwritten) write(s *Suspect) keyset.Stamp {
	return keyset.Stamp{At: o.At[s.Key.ID()], Author: o.Author}
}

// RestoreOverwritten restores on all peers each of the writes that is the last write of its row but survives only in its
// origin's WAL. The writes must already have reached all peers. It returns the rows that were repaired, were rejected, or have
// changed meanwhile. If some node's WAL cannot be read, the rows are returned as RowUnsettled, with that error as their
// Problem.
func RestoreOverwritten(ctx context.Context, peers []Peer, rows Overwritten, policy Policy) (out []Divergence, err error) {
	v, err := Join(ctx, peers, keyset.New(), policy)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, v.Release(ctx)) }()
	if err := v.openSets(ctx, []RowSet{rows.RowSet}); err != nil {
		return nil, err
	}
	t := v.tables[0]
	author := slices.Index(t.Names, rows.Author)
	if author < 0 || t.On[author].history == nil || t.byColumn { // merging by column already restores such writes
		return nil, nil
	}
	all, err := v.outdated(ctx, t, rows)
	if err != nil || len(all) == 0 {
		return nil, err
	}
	if err := v.ExamineFully(ctx, t, all); err != nil {
		return nil, err
	}
	var unread error
	for _, r := range t.On {
		unread = errors.Join(unread, r.history.Problem())
	}
	var last []*Suspect
	for _, s := range all {
		if s.Dated == nil || unread != nil {
			out = append(out, Divergence{Key: s.Key, State: RowUnsettled, Problem: unread})
		} else if v.Situation(s).Overwritten(rows.write(s)) {
			last = append(last, s)
		}
	}
	last, err = t.received(ctx, author, rows, last)
	if err != nil {
		return nil, err
	}
	restored, err := v.restoreFromLog(ctx, t, author, rows, last)
	return append(out, restored...), err
}

// received returns the rows whose write at least one other peer has committed. A write that no peer has belongs to a discarded
// transaction, such as an unsent one of a deposed primary, and must not be restored.
func (t *Compared) received(ctx context.Context, author int, rows Overwritten, all []*Suspect) (out []*Suspect, _ error) {
	for at, r := range t.On {
		if at == author || len(all) == 0 {
			continue
		}
		times := make([]string, len(all))
		for i, s := range all {
			times[i] = db.Timestamp(rows.write(s).At)
		}
		commits, err := db.WritesAt(ctx, r.Conn, times, db.NearXIDs)
		if err != nil {
			return nil, r.Wrap(err)
		}
		has := map[string]bool{}
		for _, commit := range commits {
			has[string(commit[0])] = true
		}
		var rest []*Suspect
		for _, s := range all {
			if has[strconv.FormatInt(rows.write(s).At, 10)] {
				out = append(out, s)
			} else {
				rest = append(rest, s)
			}
		}
		all = rest
	}
	return out, nil
}

// outdated returns the rows for which every peer has either an older version than the write, or a version stamped by an ALTER
// TABLE that rewrote the table.
func (v *Verifier) outdated(ctx context.Context, t *Compared, rows Overwritten) ([]*Suspect, error) {
	all, err := t.named(rows.RowSet)
	if err == nil {
		err = v.Read(ctx, all)
	}
	return slices.DeleteFunc(all, func(s *Suspect) bool {
		for at, has := range s.Versions {
			rewritten := slices.ContainsFunc(t.On[at].Tab.Columns, func(c schema.Column) bool { return c.Altered == has.Stamp.At })
			if !has.Present || !rows.write(s).After(has.Stamp) && !rewritten {
				return true
			}
		}
		return false
	}), err
}

func (v *Verifier) restoreFromLog(ctx context.Context, t *Compared, author int, rows Overwritten, all []*Suspect) (out []Divergence, err error) {
	if len(all) == 0 {
		return nil, nil
	}
	if err := v.admit(ctx, gate.Intent{Table: t.Name, Nodes: t.Names}); err != nil { // ask before the WAL is read again
		return nil, err
	}
	decisions, err := t.fromLog(ctx, author, rows, all)
	if err == nil {
		err = v.enqueue(ctx, t, decisions, v.Policy.Repairing)
	}
	if err == nil {
		err = v.writeQueued(ctx)
	}
	for _, m := range decisions {
		d := Divergence{Key: m.Key, State: RowUnsettled, Problem: m.problem, Versions: m.readings()}
		switch {
		case m.problem != nil:
			d.State = RowDiffers
		case m.Written == len(t.On):
			d.State = RowRepaired
		}
		out = append(out, d)
	}
	return out, err
}

// fromLog returns decisions to restore the written values, which it reads from the origin's WAL. A TOAST value that is older
// than the retained WAL keeps its current value on the origin.
func (t *Compared) fromLog(ctx context.Context, author int, rows Overwritten, all []*Suspect) (decisions []*Decision, err error) {
	r := t.On[author]
	writes := make([]evidence.OwnWrite, len(all))
	for i, s := range all {
		writes[i] = evidence.OwnWrite{Key: s.Key, At: rows.write(s).At, Rewritten: s.Versions[author].Rewritten}
	}
	left, err := r.evidenceNode().RowsAfter(ctx, rows.Table, r.Key, writes)
	if err != nil {
		return nil, r.Wrap(err)
	}
	everywhere := make([]int, len(t.On))
	for i := range everywhere {
		everywhere[i] = i
	}
	for i, s := range all {
		if left[i] == nil {
			continue
		}
		given := &gate.Saved{}
		for column, value := range left[i] {
			given.Columns, given.Values = append(given.Columns, column), append(given.Values, value)
		}
		decisions = append(decisions, &Decision{
			Suspect: s, given: given,
			Verdict: conflict.Verdict{Winner: len(t.On), By: rows.write(s), Reason: conflict.ByPolicy},
		})
	}
	// A row that has changed since gets no losers, and so is not written.
	return decisions, r.rows(ctx, t.Columns, author, suspectsOf(decisions), func(i int, values [][]byte) error {
		m := decisions[i]
		m.Losers, m.given.Columns = everywhere, append(m.given.Columns, t.Columns...)
		for _, value := range values {
			m.given.Values = append(m.given.Values, slices.Clone(value))
		}
		return nil
	})
}
