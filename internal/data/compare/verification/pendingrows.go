package verification

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// room returns the number of rows in a batch.
func (v *Verifier) room() int {
	if v.o.RowsPerSecond == 0 {
		return mostBatch
	}
	return min(max(v.o.RowsPerSecond*int(v.o.Interval/time.Second), leastBatch), mostBatch)
}

// take returns the next batch of rows. It prefers rows of many tables, so that they share round trips and waits for replication.
// When none are left, it returns rows of one table whose last comparison failed.
func (v *Verifier) take(now time.Time) (sets []bykey.RowSet) {
	for room := v.room(); room > 0; {
		set := v.writes.Take(room, func(t topology.TableName) bool { _, yes := v.doubted[t]; return yes })
		if len(set.Keys) == 0 {
			break
		}
		sets, room = append(sets, set), room-len(set.Keys)
	}
	if len(sets) > 0 {
		return sets
	}
	if set := v.writes.Take(leastBatch, func(t topology.TableName) bool { return v.doubted[t].After(now) }); len(set.Keys) > 0 {
		return []bykey.RowSet{set}
	}
	return nil
}

// failed requeues or gives up the rows of a batch that could not be compared, and returns the error to report. It returns nil
// while it is unknown which of several tables caused the error.
func (v *Verifier) failed(sets []bykey.RowSet, err error, ofMesh, broken bool) error {
	if len(sets) > 1 {
		for _, set := range sets {
			v.writes.Add(set)
		}
		if ofMesh {
			return err
		}
		for _, set := range sets {
			v.doubted[set.Table] = time.Time{}
		}
		if broken {
			return err
		}
		return nil
	}
	set := sets[0]
	err = fmt.Errorf("table %s: %w", set.Table, err)
	if !ofMesh && ofTable(err) {
		v.o.Owe(set.Table, err.Error()) // its list of written rows is useless now
		v.doubted[set.Table] = time.Time{}
	} else {
		v.writes.Add(set)
		v.doubted[set.Table] = time.Now() // the other tables need not wait for it in this round
	}
	return err
}

// ofTable reports whether an error is caused by the table or its privileges, and so will not go away by itself.
func ofTable(err error) bool {
	var pg *pgconn.PgError
	if errors.As(err, &pg) {
		// Exclude lost connections, insufficient resources, locks, transaction rollbacks and operator intervention.
		return !slices.ContainsFunc([]string{"08", "53", "55", "40", "57"}, func(class string) bool { return strings.HasPrefix(pg.Code, class) })
	}
	var fault *topology.Fault
	return errors.As(err, &fault) && fault.Class == topology.Permanent
}

// compare compares rows of several tables. After an error, nothing is known about any of them.
func (v *Verifier) compare(ctx context.Context, obs topology.Observation, on sessions, taken []bykey.RowSet, applied bykey.Barrier) error {
	sets, err := v.comparable(ctx, obs, taken)
	if err != nil {
		return err
	}
	if len(sets) > 0 {
		if err := v.compareSets(ctx, on, sets, applied); err != nil {
			return err
		}
		v.notifyCompared(ctx, on, sets)
	}
	for _, set := range taken {
		delete(v.doubted, set.Table)
	}
	return nil
}

// notifyCompared passes the compared rows to Options.Compared, which checks them further.
func (v *Verifier) notifyCompared(ctx context.Context, on sessions, sets []bykey.RowSet) {
	if v.o.Compared == nil {
		return
	}
	if err := v.o.Compared(ctx, on.opened(), sets); err != nil && ctx.Err() == nil {
		v.o.Log.Warn("cannot check the constraints of the compared rows", "error", err)
	}
}

// comparable prepares sets of rows for a comparison: it gives each set the columns to compare, and drops the sets of tables that
// are not compared.
func (v *Verifier) comparable(ctx context.Context, obs topology.Observation, taken []bykey.RowSet) (sets []bykey.RowSet, err error) {
	if slices.ContainsFunc(taken, func(set bykey.RowSet) bool { _, known := v.replicated.specs[set.Table]; return !known }) {
		if err := v.refresh(ctx, obs); err != nil { // the table may have just been added to replication
			return nil, err
		}
	}
	for _, set := range taken {
		spec, known := v.replicated.specs[set.Table]
		if spec.Problem != "" {
			return nil, errors.New(spec.Problem)
		}
		if why := leftOut(spec, known); why != "" {
			v.leave(set.Table, why)
			continue
		}
		set.Columns = spec.Columns
		sets = append(sets, set)
	}
	return sets, nil
}

// compareSets records which of the rows differ, and repairs them if that is enabled.
func (v *Verifier) compareSets(ctx context.Context, on sessions, sets []bykey.RowSet, applied bykey.Barrier) error {
	began := time.Now()
	found, err := on.compare(ctx, v.replicated.specs, sets, applied, false)
	if err != nil {
		return err
	}
	var differing []rowsync.Spec
	for i, rows := range found {
		if slices.ContainsFunc(rows, func(d bykey.Divergence) bool { return d.State != bykey.RowUnsettled }) {
			differing = append(differing, v.replicated.specs[sets[i].Table])
		}
	}
	if len(differing) > 0 {
		if err := v.o.Mesh.confirm(ctx, differing...); err != nil {
			return err
		}
	}
	var failure error
	for i, set := range sets {
		left, withheld := found[i], false
		if v.o.Repair && failure == nil {
			left, failure = v.repair(ctx, on, set, found[i], applied)
			withheld = permit.Withheld(failure)
			if withheld { // the rows are listed as differing, and retried later
				failure = nil
			}
		}
		v.recordResults(set, left, began)
		if withheld {
			v.o.Ledger.noteClean(set.Table, false) // another agent may just have repaired them
		}
	}
	return failure
}

// mostAnnounced is how many repaired rows of one table get an event in each round of comparison. The repair's saved rows are
// complete.
const mostAnnounced = 100

// repair repairs those of the found rows that differ and have a known winner. It returns the rest of found, even with an
// error. Rows that are repaired right away are never counted as differing.
func (v *Verifier) repair(ctx context.Context, on sessions, set bykey.RowSet, found []bykey.Divergence, applied bykey.Barrier) ([]bykey.Divergence, error) {
	decided := map[string]bool{}
	for _, d := range found {
		if d.State == bykey.RowDiffers && !d.Reason.Undecided() {
			decided[d.Key.ID()] = true
		}
	}
	if len(decided) == 0 {
		return found, nil
	}
	if err := v.o.Mesh.admit(ctx, v.replicated.specs[set.Table]); err != nil {
		return found, err
	}
	began := time.Now()
	set = only(set, func(key keyset.Key) bool { return decided[key.ID()] })
	rows, err := on.compare(ctx, v.replicated.specs, []bykey.RowSet{set}, applied, true)
	if err != nil {
		return found, err
	}
	v.announce(set, rows[0], began)
	left := slices.DeleteFunc(rows[0], func(d bykey.Divergence) bool { return d.State == bykey.RowRepaired })
	return append(left, slices.DeleteFunc(found, func(d bykey.Divergence) bool { return decided[d.Key.ID()] })...), nil
}

// announce reports the rows that were repaired.
func (v *Verifier) announce(set bykey.RowSet, rows []bykey.Divergence, began time.Time) {
	repaired := 0
	for _, d := range rows {
		if d.State != bykey.RowRepaired {
			continue
		}
		repaired++
		if repaired <= mostAnnounced {
			how := wroteAt(set, slices.IndexFunc(set.Keys, func(key keyset.Key) bool { return slices.Equal(key, d.Key) }))
			v.o.Ledger.repaired(Row{Table: set.Table, Columns: set.KeyColumns, Key: d.Key}, d.Versions, how, began)
		}
	}
	if repaired > 0 {
		v.o.Log.Warn("rows were made equal", "table", set.Table, "rows", repaired, "left", len(rows)-repaired)
	}
}

// leftOut returns why the rows of a table are not compared, or "" if they are.
func leftOut(spec rowsync.Spec, known bool) string {
	switch {
	case !known:
		return "no other node subscribes to it"
	case len(spec.Filters) > 0:
		return "only some of its rows are replicated"
	case len(spec.Omits) > 0:
		return strings.Join(spec.Omits, ", ") + " is not replicated"
	}
	return ""
}

// leave records why the rows of a table are not compared. An empty reason means that they are.
func (v *Verifier) leave(table topology.TableName, why string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.state.Left[table] == why {
		return
	}
	v.state.Left = maps.Clone(v.state.Left) // readers may have the old one
	if why == "" {
		delete(v.state.Left, table)
		return
	}
	v.state.Left[table] = why
	v.o.Log.Info("the rows of a table are not compared", "table", table, "why", why)
}

// recordResults records in the list of differing rows which of the compared rows differ, and which are equal.
func (v *Verifier) recordResults(set bykey.RowSet, found []bykey.Divergence, began time.Time) {
	v.leave(set.Table, "")
	v.mu.Lock()
	v.state.Compared += int64(len(set.Keys))
	v.mu.Unlock()
	if len(found) == 0 && !v.o.Ledger.has(set.Table) {
		return
	}
	differing, alike := map[string]bykey.Divergence{}, map[string]bool{}
	for _, d := range found {
		differing[d.Key.ID()], alike[Row{Table: set.Table, Key: d.Key}.likeness()] = d, true
	}
	for i, key := range set.Keys {
		row := Row{Table: set.Table, Columns: set.KeyColumns, Key: key}
		d, differs := differing[key.ID()]
		switch {
		case !differs && len(alike) > 0 && alike[row.likeness()]: // a row is compared under only one spelling of its key
		case !differs:
			v.o.Ledger.same(row.id(), began)
		case d.State == bykey.RowUnsettled:
			v.contests.again(set, key, wroteAt(set, i), 0)
		case !v.o.Ledger.differs(row, d.Versions, wroteAt(set, i), undecided(v.o.Repair, d.Reason)):
			v.o.Owe(set.Table, ManyDiffer)
		}
	}
}
