package bykey

import (
	"context"
	"errors"
	"slices"
	"strconv"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/keyset"
	"healer/internal/data/repair/gate"
	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
)

// Overwritten are rows of which a node's own write was overwritten there by an older UPDATE of another node.
type Overwritten struct {
	RowSet
	Author string
	// At is the commit timestamp of the write of each key, by its ID.
	At map[string]int64
}

func (o Overwritten) write(s *Suspect) keyset.Stamp {
	return keyset.Stamp{At: o.At[s.Key.ID()], Author: o.Author}
}

// RestoreOverwritten puts those of the writes on all peers that are the last of their rows, and that no peer has
// any more: only their author's log has them. They must have reached all peers. It returns the rows that were repaired,
// were refused, or have changed meanwhile. If a log cannot be read, the rows are unsettled, and have that as their Problem.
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
	if author < 0 || t.On[author].history == nil || t.byColumn { // a merge by column has the write already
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
	if last, err = t.received(ctx, author, rows, last); err != nil {
		return nil, err
	}
	restored, err := v.restoreFromLog(ctx, t, author, rows, last)
	return append(out, restored...), err
}

// received returns the rows whose write another peer has committed too. One that none has is of a transaction that was left
// out, such as the last ones of a deposed primary, and is the last write of nothing.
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

// outdated returns the rows of which every peer has an older version, or one with the stamp of the ALTER TABLE that has rewritten it.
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
	if err := v.admit(ctx, gate.Intent{Table: t.Name, Nodes: t.Names}); err != nil { // before the log is read once more
		return nil, err
	}
	rulings, err := t.fromLog(ctx, author, rows, all)
	if err == nil {
		err = v.enqueue(ctx, t, rulings, v.Policy.Repairing)
	}
	if err == nil {
		err = v.writeQueued(ctx)
	}
	for _, m := range rulings {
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

// fromLog returns rulings with the values that were written. A TOAST value that is older than the
// log stays as the author's node has it.
func (t *Compared) fromLog(ctx context.Context, author int, rows Overwritten, all []*Suspect) (rulings []*Ruling, err error) {
	r := t.On[author]
	writes := make([]evidence.OwnWrite, len(all))
	for i, s := range all {
		writes[i] = evidence.OwnWrite{Key: s.Key, At: rows.write(s).At, Rewritten: s.Versions[author].Rewritten}
	}
	left, err := r.witness().Left(ctx, rows.Table, r.Key, writes)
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
		rulings = append(rulings, &Ruling{
			Suspect: s, given: given,
			Verdict: conflict.Verdict{Winner: len(t.On), By: rows.write(s), Reason: conflict.ByPolicy},
		})
	}
	// A row that has changed since gets no losers, and so is not written.
	return rulings, r.rows(ctx, t.Columns, author, suspectsOf(rulings), func(i int, values [][]byte) error {
		m := rulings[i]
		m.Losers, m.given.Columns = everywhere, append(m.given.Columns, t.Columns...)
		for _, value := range values {
			m.given.Values = append(m.given.Values, slices.Clone(value))
		}
		return nil
	})
}
