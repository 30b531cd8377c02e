package bykey

import (
	"context"
	"slices"

	"golang.org/x/sync/errgroup"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/sql/keyset"
)

// Examine finds out when the versions that were just read were really written, and when missing rows were deleted. It must
// precede every decision, because a raw commit timestamp may be that of a rewrite or restore. It returns the rows that have
// not changed meanwhile.
func (v *Verifier) Examine(ctx context.Context, t *Compared, all []*Suspect) ([]*Suspect, error) {
	return v.examine(ctx, t, all, func(*Suspect) bool { return false })
}

// ExamineFully is like Examine, but always reads the WAL of all peers. Suspect.Dated is nil afterwards for rows that have
// changed meanwhile.
func (v *Verifier) ExamineFully(ctx context.Context, t *Compared, all []*Suspect) error {
	if err := t.checkTimestamps(ctx, all); err != nil {
		return err
	}
	if err := t.consult(ctx, all, func(*conflict.Version) bool { return true }); err != nil {
		return err
	}
	return v.Read(ctx, all)
}

// examine is like Examine, but reads no WAL for the rows that, according to enough, can be decided from the catalogs alone.
func (v *Verifier) examine(ctx context.Context, t *Compared, all []*Suspect, enough func(*Suspect) bool) ([]*Suspect, error) {
	if err := t.checkTimestamps(ctx, all); err != nil || !slices.ContainsFunc(t.On, func(r *Replica) bool { return r.history != nil }) {
		return all, err
	}
	everywhere := len(t.deletions) > 0 || t.fork != nil || t.byColumn
	open := slices.DeleteFunc(slices.Clone(all), enough)
	err := t.consult(ctx, open, func(v *conflict.Version) bool { return everywhere || !t.Whole && !v.Dated() })
	if err != nil || t.Whole {
		return all, err
	}
	consulted := map[*Suspect]bool{}
	for _, s := range open {
		consulted[s] = true
	}
	var disputed []*Suspect
	for _, s := range all {
		if (!consulted[s] || !everywhere) && v.Policy.Conflicts.Disputed(v.Situation(s)) {
			disputed, consulted[s] = append(disputed, s), true
		}
	}
	disputed, err = v.stillDisputed(ctx, t, disputed)
	if err != nil {
		return nil, err
	}
	if err := t.consult(ctx, disputed, func(*conflict.Version) bool { return true }); err != nil {
		return nil, err
	}
	// Read the rows again: the WAL was read after them, and may describe later versions.
	if err := v.Read(ctx, slices.DeleteFunc(slices.Clone(all), func(s *Suspect) bool { return !consulted[s] })); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Clone(all), func(s *Suspect) bool { return s.Dated == nil }), nil
}

// checkTimestamps sets Suspect.Dated from the commit timestamps, as far as the catalogs show them to be reliable.
func (t *Compared) checkTimestamps(ctx context.Context, all []*Suspect) error {
	for _, s := range all {
		s.Dated = slices.Clone(s.Versions)
		for at, digest := range s.sums.others {
			s.Dated[at].Digest = digest
		}
	}
	keys := keysOf(all)
	return t.ask(ctx, all, func(ctx context.Context, r *Replica, versions []*conflict.Version) error {
		if t.Whole {
			return r.evidenceNode().CheckTimestamps(ctx, nil, nil, versions)
		}
		return r.evidenceNode().CheckTimestamps(ctx, r.Key, keys, versions)
	})
}

// consult adds what the WAL shows about the rows, on each node that has a version for which needs is true.
func (t *Compared) consult(ctx context.Context, rows []*Suspect, needs func(*conflict.Version) bool) error {
	if len(rows) == 0 {
		return nil
	}
	keys, newest := keysOf(rows), slices.MaxFunc(rows, func(a, b *Suspect) int { return a.seen.Compare(b.seen) })
	return t.ask(ctx, rows, func(ctx context.Context, r *Replica, versions []*conflict.Version) error {
		if !slices.ContainsFunc(versions, needs) {
			return nil
		}
		node := r.evidenceNode()
		node.Seen = newest.seen
		if t.Whole && t.fork != nil {
			return node.Consult(ctx, r.Tab, nil, keys, versions)
		}
		return node.Consult(ctx, r.Tab, r.Key, keys, versions)
	})
}

// ask calls add for each replica in parallel, so that it can add evidence to that replica's versions of the rows.
func (t *Compared) ask(ctx context.Context, all []*Suspect, add func(context.Context, *Replica, []*conflict.Version) error) error {
	g, ctx := errgroup.WithContext(ctx)
	for at, r := range t.On {
		if r.reads != nil {
			continue
		}
		versions := make([]*conflict.Version, len(all))
		for i, s := range all {
			versions[i] = &s.Dated[at]
		}
		g.Go(func() error { return add(ctx, r, versions) })
	}
	err := g.Wait()
	for _, s := range all {
		conflict.Confirm(s.Dated)
		if t.fork != nil {
			t.fork.Confirm(t.Names, s.Dated)
		}
	}
	return err
}

func (s *Survivor) evidenceNode() evidence.Node {
	return evidence.Node{Name: s.Node, Conn: s.Conn, Authors: s.Names, History: s.history}
}

func keysOf(all []*Suspect) []keyset.Key {
	keys := make([]keyset.Key, len(all))
	for i, s := range all {
		keys[i] = s.Key
	}
	return keys
}

// Situation is what is known of a row that was examined.
func (v *Verifier) Situation(s *Suspect) conflict.Situation {
	out := conflict.Situation{
		Versions: s.Dated, Names: s.Table.Names, Touch: s.Touch, Watched: v.contests, Lost: v.Touched.Origins,
		Sources: slices.Clip(s.Touch.Holders), Partings: s.Table.partings, Fork: s.Table.fork, Lots: s.lots,
		Strict: v.Policy.Strict, Source: v.Policy.Source, Prefer: v.Policy.Prefer, SumsDiffer: s.sums.unknown,
		Duplicate: v.Policy.Duplicate != nil && v.Policy.Duplicate(s.Table.Name, s.Key),
	}
	if v.Policy.deposal {
		out.Source, out.Successor = "", v.Policy.Source
	}
	if node, ok := s.chosen(); ok {
		out.Source, out.Kept = node, true
	}
	for _, d := range s.Table.deletions {
		if d.Of == "" && !d.Whoever {
			out.Sources = append(out.Sources, d.Holder)
		}
	}
	return out
}

// setPartings stores what the caller knows about deletions for which the WAL is gone.
func (t *Compared) setPartings(all []Deletion) {
	t.deletions = all
	for _, d := range all {
		p := conflict.Parting{Holder: d.Holder, Author: d.Author, At: keyset.MicrosOrUnknown(d.At), Forked: keyset.MicrosOrUnknown(d.Forked), Of: d.Of, All: d.All}
		for _, at := range d.Times {
			p.Times = append(p.Times, keyset.Micros(at))
		}
		t.partings = append(t.partings, p)
	}
}

// decide returns the verdict for an examined row.
func (v *Verifier) decide(s *Suspect) conflict.Verdict {
	if s.Table.Whole {
		return conflict.Count(v.Situation(s))
	}
	return v.Policy.Conflicts.Decide(v.Situation(s))
}
