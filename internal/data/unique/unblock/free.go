package unblock

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/integrity"
	"healer/internal/sql/keyset"
)

// Free removes rows from survivors whose apply workers are failing, if those rows may be the cause. For example, one survivor
// deletes a row of the lost node and inserts it again. Another survivor skips the DELETE because it lacks the row, then gets
// the row from the gap or from a comparison, and now the INSERT fails again and again. The same happens when another row takes
// the deleted row's unique value.
//
// The failing worker may be on any survivor, not only on the last one to get its gap. So on each failing survivor, every
// touched row is compared with the versions on all others; see conflict.Resolution.BlocksApply. If a row is removed
// needlessly, for example because an UPDATE was coming instead of an INSERT, the comparison of all touched keys restores it. A
// row that other rows reference is kept, because nothing here shows that it will come back; Unblock can find that out. Free
// returns how many rows it tried to remove, by survivor.
func Free(ctx context.Context, peers []bykey.Peer, failing []string, touched *keyset.Touched, lost string, conflicts conflict.Resolution) (tried map[string]int, err error) {
	v, err := bykey.Join(ctx, peers, touched, bykey.Policy{Conflicts: conflicts})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, v.Release(ctx)) }()
	// Read all tables first, so that each node's WAL is opened only once.
	var tables [][]*bykey.Suspect
	for _, name := range touched.Names() {
		t, err := v.Open(ctx, name, touched.Tables[name].Columns)
		if err != nil {
			return tried, err
		}
		if len(t.On) < 2 || t.Whole {
			continue // nothing to compare with, or no key that could conflict
		}
		some, err := unlike(ctx, v, t)
		if err != nil {
			return nil, err
		}
		if len(some) > 0 {
			tables = append(tables, some)
		}
	}
	tried = map[string]int{}
	for _, some := range tables {
		// Continue after a foreign key violation: a later table may remove the children, and the next call the parent.
		failed := free(ctx, v, some, failing, lost, tried)
		err = errors.Join(err, failed)
		if failed != nil && !integrity.Violated(failed) {
			break
		}
	}
	return tried, err
}

// unlike returns the touched rows of a table whose last write is not the same on all survivors. It compares stamps, because a
// reinserted row blocks the INSERT even if its contents are the same.
func unlike(ctx context.Context, v *bykey.Verifier, t *bykey.Compared) (all []*bykey.Suspect, err error) {
	err = v.Touched.Each(v.Touched.Tables[t.Name], func(id string, e *keyset.Row) error {
		all = append(all, &bykey.Suspect{Table: t, Key: keyset.DecodeKey(id), Touch: e})
		return nil
	})
	if err == nil {
		err = v.Read(ctx, all)
	}
	return slices.DeleteFunc(all, func(s *bykey.Suspect) bool {
		return s.Touch.LostClash == nil && !slices.ContainsFunc(s.Versions, func(v conflict.Version) bool { return v.Stamp != s.Versions[0].Stamp })
	}), err
}

// free removes, from the failing survivors, the rows of one table that may be blocking their apply workers; see Free.
func free(ctx context.Context, v *bykey.Verifier, some []*bykey.Suspect, failing []string, lost string, tried map[string]int) error {
	t := some[0].Table
	some, err := v.Examine(ctx, t, some)
	for at, name := range t.Names {
		if err != nil && !integrity.Violated(err) || !slices.Contains(failing, name) {
			continue
		}
		n, failed := freeOn(ctx, v, t, some, at, lost)
		err = errors.Join(err, failed)
		if n > 0 {
			tried[name] += n
		}
	}
	return err
}

// freeOn removes those of the rows that may block the apply workers of one survivor. It returns how many it tried to remove,
// because after an interruption it is unknown whether the last write happened.
func freeOn(ctx context.Context, v *bykey.Verifier, t *bykey.Compared, batch []*bykey.Suspect, at int, lost string) (tried int, err error) {
	var blocking []*bykey.Decision
	for _, s := range batch {
		if as, yes := v.Policy.Conflicts.BlocksApply(evidence(v, s, at), t.Names[at], lost); yes {
			blocking = append(blocking, &bykey.Decision{Suspect: s, Verdict: conflict.Verdict{Winner: -1, By: as}})
		}
	}
	err = remove(ctx, v, t, at, blocking)
	return len(slices.DeleteFunc(blocking, func(m *bykey.Decision) bool { return !tookOut(m) })), err
}

// tookOut reports whether a row may have been removed or replaced.
func tookOut(m *bykey.Decision) bool { return m.Tried && !integrity.Violated(m.Refused()) }

// remove removes or replaces rows on one survivor. If a constraint rejects some, the others are still removed.
func remove(ctx context.Context, v *bykey.Verifier, t *bykey.Compared, at int, all []*bykey.Decision) error {
	errs := []error{v.Remove(ctx, t, all, at)}
	for _, m := range all {
		errs = append(errs, m.Refused())
	}
	return errors.Join(errs...)
}

// evidence returns the situation of a row, for judging its version on the survivor at index of. Other survivors that lack the
// row count only if they once had it, because they may not have got their own gap yet. A survivor that is Apart does not
// count, because no node has received its changes yet.
func evidence(v *bykey.Verifier, s *bykey.Suspect, of int) conflict.Situation {
	all := v.Situation(s)
	out := conflict.Situation{Touch: all.Touch, Lost: all.Lost, Watched: true}
	for i, name := range all.Names {
		counts := !s.Table.On[i].Apart && (all.Versions[i].Present || slices.Contains(s.Touch.Holders, name))
		if i == of || counts {
			out.Names, out.Versions = append(out.Names, name), append(out.Versions, all.Versions[i])
		}
	}
	return out
}

// freeEvery is how often blocking rows are looked for during a wait for the survivors. It shares no factor with a round
// wal_retrieve_retry_interval, or each look could meet a failing apply worker in the moment in which it runs.
const freeEvery = 383 * time.Millisecond

// Meanwhile calls wait, and calls look repeatedly until wait returns. It returns once both have finished.
func Meanwhile(ctx context.Context, wait func(context.Context) error, look func(context.Context)) error {
	looking, end := context.WithCancel(ctx)
	var looks sync.WaitGroup
	looks.Go(func() {
		tick := time.NewTicker(freeEvery)
		defer tick.Stop()
		for {
			select {
			case <-looking.Done():
				return
			case <-tick.C:
				if looking.Err() == nil {
					look(looking)
				}
			}
		}
	})
	err := wait(ctx)
	end()
	looks.Wait()
	return err
}
