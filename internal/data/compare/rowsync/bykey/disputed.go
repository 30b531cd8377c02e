package bykey

import (
	"context"
	"slices"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/compare/conflict"
	"healer/internal/sql/keyset"
)

// stillDisputed returns those of the disputed rows for which the nodes' whole histories must be read. After an ordinary
// conflict the end of the WAL is enough. If it shows that every node has had the latest write, and that no client wrote
// the row after that, then no write has followed that one, and all versions belong to one row.
func (v *Verifier) stillDisputed(ctx context.Context, t *Compared, all []*Suspect) ([]*Suspect, error) {
	ordinary := v.Policy.Conflicts.OrDefault() == conflict.LastUpdateWins && t.fork == nil && len(t.deletions) == 0
	if len(all) == 0 || !ordinary {
		return all, nil
	}
	winners := make([]keyset.Stamp, len(all))
	for i, s := range all {
		if v.Situation(s).MayHideRecords() {
			return all, nil
		}
		d := v.decide(s)
		if d.Reason.Undecided() || s.Touch.LostClash != nil || !s.writtenAmongReplicas() {
			return all, nil // the histories are read anyway
		}
		winners[i] = d.By
	}
	keys, unfollowed := keysOf(all), make([][]bool, len(t.On))
	err := parallel.Each(t.On, func(at int, r *Replica) (err error) {
		versions := make([]*conflict.Version, len(all))
		for i, s := range all {
			versions[i] = &s.Dated[at]
		}
		unfollowed[at], err = r.evidenceNode().Unfollowed(ctx, r.Tab, r.Key, keys, versions, winners)
		return err
	})
	if err != nil {
		return nil, err
	}
	var left []*Suspect
	for i, s := range all {
		if slices.ContainsFunc(unfollowed, func(rows []bool) bool { return !rows[i] }) {
			left = append(left, s)
		}
	}
	err = v.Read(ctx, left) // one that a client has written meanwhile needs no verdict
	return slices.DeleteFunc(left, func(s *Suspect) bool { return s.Dated == nil }), err
}

// writtenAmongReplicas reports whether every replica has the row, written at a known time by one of the compared nodes.
func (s *Suspect) writtenAmongReplicas() bool {
	return !slices.ContainsFunc(s.Dated, func(v conflict.Version) bool {
		return !slices.Contains(s.Table.Names, v.Write().Author)
	})
}
