package verification

import (
	"context"
	"fmt"
	"slices"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/sql/keyset"
)

// takeContested returns the rows to compare first. While the comparison is behind, that is every row that several nodes have
// written. They fill at most half of a batch.
func (v *Verifier) takeContested() []contested {
	behind := v.unfinished || v.writes.Due() > v.room()
	return slices.DeleteFunc(v.contests.take(v.room()/2, behind), func(rows contested) bool {
		_, doubted := v.doubted[rows.Table]
		if doubted { // its failure must not affect the other tables
			v.writes.Add(rows.RowSet)
			v.restoreLater([]contested{rows})
		}
		return doubted
	})
}

func rowsOf(all []contested) (sets []bykey.RowSet) {
	for _, rows := range all {
		sets = append(sets, rows.RowSet)
	}
	return sets
}

// restoreLater keeps the overwritten writes for the next round.
func (v *Verifier) restoreLater(all []contested) {
	for _, rows := range all {
		for id, at := range rows.overwritten {
			if v.o.Restore {
				v.contests.again(rows.RowSet, keyset.DecodeKey(id), bykey.Wrote{}, at)
			}
		}
	}
}

// restore restores this node's overwritten writes to the rows that were just compared, if a write is the row's last and no
// node has it any more.
func (v *Verifier) restore(ctx context.Context, on sessions, all []contested) (failure error) {
	for _, rows := range all {
		spec, known := v.replicated.specs[rows.Table]
		if !v.o.Restore || len(rows.overwritten) == 0 || leftOut(spec, known) != "" {
			continue
		}
		err := v.restoreRows(ctx, on, rows)
		withheld := permit.Withheld(err)
		if withheld || err != nil && !ofTable(err) {
			v.restoreLater([]contested{rows})
		}
		if err != nil && !withheld {
			failure = fmt.Errorf("table %s: %w", rows.Table, err)
		}
	}
	return failure
}

func (v *Verifier) restoreRows(ctx context.Context, on sessions, rows contested) error {
	resolution, err := v.o.Mesh.Engine.Conflicts(ctx, v.o.Node)
	if err != nil || conflict.Resolution(resolution) == conflict.FirstUpdateWins { // the older write was meant to win
		return err
	}
	spec, began := v.replicated.specs[rows.Table], time.Now()
	set := only(rows.RowSet, func(key keyset.Key) bool { return rows.overwritten[key.ID()] != 0 })
	set.Columns = spec.Columns
	found, err := on.restore(ctx, spec, bykey.Overwritten{RowSet: set, Author: v.o.Node, At: rows.overwritten})
	for _, d := range found {
		switch d.State {
		case bykey.RowUnsettled:
			if d.Problem == nil {
				v.contests.again(set, d.Key, bykey.Wrote{}, rows.overwritten[d.Key.ID()])
			} else if !v.contests.postpone(rows, d.Key) {
				v.o.Log.Warn("cannot restore the latest version of a row that replication has overwritten", "table", set.Table, "key", d.Key, "error", d.Problem)
			}
		case bykey.RowDiffers:
			v.contests.again(set, d.Key, bykey.Wrote{}, 0) // some nodes may have accepted it
			v.o.Log.Warn("cannot restore the latest version of a row that replication has overwritten", "table", set.Table, "key", d.Key, "error", d.Problem)
		case bykey.RowRepaired:
		}
	}
	v.announce(set, found, began)
	return err
}
