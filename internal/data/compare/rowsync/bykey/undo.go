package bykey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// UndoState is what an undo did with a row, or would do.
type UndoState string

// The states.
const (
	// UndoRestored: all nodes have the saved version now.
	UndoRestored UndoState = "restored"
	// UndoAlready: they had it before.
	UndoAlready UndoState = "already_restored"
	// UndoWrittenSince: the row was written or deleted after the repair, and is left as it is.
	UndoWrittenSince UndoState = "written_since"
	// UndoRefused: the table no longer accepts the saved version.
	UndoRefused UndoState = "refused"
)

// Undone is the result of an undo for one row; Problem is why it was refused.
type Undone struct {
	Saved   gate.Saved
	State   UndoState
	Problem error
}

// undoing is a row with all its saved versions.
type undoing struct {
	Undone
	all []gate.Saved
	// by is the stamp to write it with; zero for the present.
	by keyset.Stamp
	// decision is set if the row is to be written.
	decision *Decision
}

// Undo writes saved versions to all peers that have their tables. It uses the current time, so that no later comparison treats
// them as outdated. If a row has several saved versions, they must all be passed in one call, in the order in which they were
// saved, and Undo restores the last one that a node really had. An undo is a repair like any other, so what it replaces is
// saved.
func Undo(ctx context.Context, peers []Peer, saved []gate.Saved, dryRun bool) ([]Undone, error) {
	rows := byRow(saved)
	moved := slices.DeleteFunc(slices.Clone(rows), func(u *undoing) bool { return !u.moved() })
	if dryRun || len(moved) == 0 {
		return restore(ctx, peers, rows, dryRun)
	}
	out, err := restore(ctx, peers, slices.DeleteFunc(rows, (*undoing).moved), false)
	if err != nil {
		return out, err
	}
	rest, err := restore(ctx, peers, moved, false)
	return append(out, rest...), err
}

// Revert is like Undo, for changes that should never have been applied. The restored versions keep their origins and commit times.
func Revert(ctx context.Context, peers []Peer, saved []gate.Saved) ([]Undone, error) {
	all := byRow(saved)
	for _, u := range all {
		u.by = keyset.Stamp{At: keyset.Micros(u.Saved.At), Author: u.Saved.Author}
	}
	return restore(ctx, peers, all, false)
}

func restore(ctx context.Context, peers []Peer, rest []*undoing, dryRun bool) (out []Undone, err error) {
	v, err := Join(ctx, peers, keyset.New(), Policy{ReportOnly: dryRun})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, v.Release(ctx)) }()
	var taken []*undoing
	for len(rest) > 0 && err == nil {
		// Rows are compared by their digests, so those with the same columns go together.
		first := rest[0].last()
		other := func(u *undoing) bool {
			return u.last().Table != first.Table || !slices.Equal(u.last().Compared, first.Compared) || !slices.Equal(u.last().KeyColumns, first.KeyColumns)
		}
		some := slices.DeleteFunc(slices.Clone(rest), other)
		err = v.undo(ctx, first, some)
		if err == nil {
			taken = append(taken, some...)
		}
		rest = slices.DeleteFunc(rest, func(u *undoing) bool { return !other(u) })
	}
	if failed := v.writeQueued(ctx); failed != nil {
		return nil, errors.Join(err, failed)
	}
	for _, u := range taken {
		u.conclude()
		out = append(out, u.Undone)
	}
	return out, err
}

// savedRow names the row of a saved version.
type savedRow struct {
	table topology.TableName
	key   string
}

func rowOf(s gate.Saved) savedRow { return savedRow{s.Table, s.Key.ID()} }

// byRow groups versions by their rows, and chooses one for each.
func byRow(saved []gate.Saved) (out []*undoing) {
	rows := map[savedRow]*undoing{}
	for _, s := range withoutWithdrawn(saved) {
		u := rows[rowOf(s)]
		if u == nil {
			u = &undoing{Undone: Undone{Saved: s}}
			rows[rowOf(s)], out = u, append(out, u)
		}
		u.all = append(u.all, s)
		if repointed(u.Saved, s) {
			continue
		}
		if had, chosen := s.Fate != gate.Discarded, u.Saved.Fate != gate.Discarded; had && !chosen || had == chosen && !s.At.Before(u.Saved.At) {
			u.Saved = s
		}
	}
	return out
}

// repointed reports whether s is just the earlier version after combining duplicates gave it a new parent. Each change of
// parent adds one microsecond to the commit time.
func repointed(earlier, s gate.Saved) bool {
	since := s.At.Sub(earlier.At)
	return earlier.Reason == string(conflict.OneThing) && s.Author == earlier.Author && since > 0 && since < 10*time.Microsecond
}

// withoutWithdrawn drops the versions of rows that a client on their origin has removed, since no repair is to blame for their
// loss.
func withoutWithdrawn(saved []gate.Saved) []gate.Saved {
	type written struct {
		savedRow
		author string
	}
	withdrawn := map[written]time.Time{}
	for _, s := range saved {
		if row := (written{rowOf(s), s.Author}); s.Reason == string(conflict.Withdrawn) && s.At.After(withdrawn[row]) {
			withdrawn[row] = s.At
		}
	}
	return slices.DeleteFunc(slices.Clone(saved), func(s gate.Saved) bool {
		at, gone := withdrawn[written{rowOf(s), s.Author}]
		return gone && !s.At.After(at)
	})
}

// last returns the version that was saved last, which shows the state in which the repair left the row.
func (u *undoing) last() gate.Saved { return u.all[len(u.all)-1] }

// undo enqueues rows that were saved with the same table, key and columns as like.
func (v *Verifier) undo(ctx context.Context, like gate.Saved, rows []*undoing) error {
	v.Touched.Tables[like.Table] = &keyset.Table{Whole: like.Copies > 0}
	t, err := v.Open(ctx, like.Table, like.KeyColumns)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(like.Compared, func(c string) bool { return !slices.Contains(t.Columns, c) }); i >= 0 {
		for _, u := range rows {
			u.State, u.Problem = UndoRefused, fmt.Errorf("cannot undo the repair of this row: column %q is missing on some nodes, so Healer cannot tell whether the row has changed since", like.Compared[i])
		}
		return nil
	}
	t.Columns = like.Compared
	decisions := make([]*Decision, len(rows))
	for i, u := range rows {
		decisions[i] = &Decision{Suspect: &Suspect{Table: t, Key: u.Saved.Key, Touch: &keyset.Row{}}, given: &u.Saved}
	}
	if err := v.Read(ctx, suspectsOf(decisions)); err != nil {
		return err
	}
	if _, err := v.Examine(ctx, t, suspectsOf(decisions)); err != nil {
		return err
	}
	now, err := db.Now(ctx, t.On[0].Conn)
	if err != nil {
		return t.On[0].Wrap(err)
	}
	for i, u := range rows {
		u.decide(decisions[i], now)
	}
	if err := v.keepMoved(ctx, t, rows); err != nil {
		return err
	}
	var todo []*Decision
	for i, u := range rows {
		if u.State == UndoRestored {
			todo = append(todo, decisions[i])
			if !v.Policy.ReportOnly {
				u.decision = decisions[i]
			}
		}
	}
	if v.Policy.ReportOnly {
		return nil
	}
	return v.enqueue(ctx, t, todo, nil)
}

// moved reports whether the row is a child that got a new key when its parent was combined with a duplicate.
func (u *undoing) moved() bool {
	return u.Saved.Fate == gate.Added && u.Saved.Reason == string(conflict.OneThing)
}

// keepMoved refuses to remove such a child unless it has been restored under its old key, which in turn needs its old parent.
func (v *Verifier) keepMoved(ctx context.Context, t *Compared, rows []*undoing) error {
	moved := slices.DeleteFunc(slices.Clone(rows), func(u *undoing) bool { return !u.moved() || u.State != UndoRestored })
	if v.Policy.ReportOnly || len(moved) == 0 {
		return nil
	}
	old := make([]*Suspect, len(moved))
	for i, u := range moved {
		old[i] = &Suspect{Table: t, Key: (&keyset.Table{Whole: t.Whole}).KeyOf(u.Saved.ValuesOf(u.Saved.KeyColumns)), Touch: &keyset.Row{}}
	}
	if err := v.Read(ctx, old); err != nil {
		return err
	}
	for i, u := range moved {
		if old[i].missing() {
			u.State, u.Problem = UndoRefused, errors.New("cannot undo the repair of this row, which changed its primary key, because inserting the row under its old key failed; healer repairs show prints the old row, so that you can restore it by hand")
		}
	}
	return nil
}

// decide determines which nodes are to get the saved version.
func (u *undoing) decide(m *Decision, now int64) {
	t := m.Table
	digest := func(s gate.Saved) string {
		if s.Fate == gate.Added {
			return ""
		}
		if t.Whole {
			return strconv.Itoa(s.Copies)
		}
		return schema.Digest(s.ValuesOf(t.Columns))
	}
	if slices.ContainsFunc(t.Columns, func(c string) bool { return !slices.Contains(u.Saved.Columns, c) }) {
		u.Saved = u.last() // the chosen version lacks some columns
	}
	var losers []int
	for at, has := range m.Versions {
		if has.Digest == digest(u.Saved) {
			continue
		}
		known := has.Digest == u.last().Stands || slices.ContainsFunc(u.all, func(s gate.Saved) bool { return digest(s) == has.Digest })
		if !known || m.Dated == nil || m.Dated[at].ChangedAfter(keyset.Micros(u.last().SavedAt)) {
			u.State = UndoWrittenSince
			return
		}
		losers = append(losers, at)
	}
	m.Verdict = conflict.Verdict{Winner: len(t.On), By: cmp.Or(u.by, keyset.Stamp{At: now, Author: t.Names[0]}), Losers: losers, Reason: conflict.Undone}
	if u.Saved.Fate == gate.Added {
		m.Winner, m.given = -1, nil
	}
	u.State = UndoRestored
	if len(losers) == 0 {
		u.State = UndoAlready
	}
}

// conclude corrects the row's state if it was not written on all nodes.
func (u *undoing) conclude() {
	switch m := u.decision; {
	case m == nil:
	case m.problem != nil:
		u.State, u.Problem = UndoRefused, m.problem
	case m.Written < len(m.Losers):
		u.State = UndoWrittenSince
	}
}
