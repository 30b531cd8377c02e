package verification

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/postgres"
	"healer/topology"
)

// round compares what the node has written up to now. more is true if that takes longer than one round. The WAL is read even
// while nothing can be compared, so that the server need not retain it.
func (v *Verifier) round(ctx context.Context) (more bool, err error) {
	obs, obstacle := v.o.Mesh.Last()
	if v.writes != nil && v.writes.Err() != nil {
		v.o.Log.Info("decoding the WAL has failed, and restarts at the last LSN up to which rows were compared", "node", v.o.Node, "error", v.writes.Err())
		v.undecodable = postgres.Is(v.writes.Err(), "42704")
		if v.undecodable {
			v.replicated.at = time.Time{} // the publication may have been dropped
		}
		v.close(ctx)
	}
	switch {
	case obstacle != "" && v.publications == nil:
		return false, obstruction(obstacle) // the node's publications are not known yet
	case obstacle == "" && v.replicated.stale() && !v.replicated.current(obs):
		if err := v.refresh(ctx, obs); err != nil {
			return false, err
		}
	}
	if v.writes == nil {
		if err := v.open(ctx, obs); err != nil {
			return false, err
		}
	}
	if err := v.next(ctx); err != nil {
		return false, err
	}
	v.owe()
	if obstacle != "" {
		return false, obstruction(obstacle)
	}
	if err := v.oweUnlogged(ctx); err != nil {
		return false, err
	}
	v.addDiffering()
	if v.writes.Due()+v.contests.waiting() > 0 {
		v.unfinished, err = v.compareAll(ctx, obs)
		if err != nil || v.unfinished {
			return v.unfinished, err
		}
	} else {
		v.closeSessions()
	}
	v.owe()
	if v.writes.Due() > 0 {
		return false, errors.New("the last comparison between the nodes left some recently written rows unchecked; the agent tries again by itself")
	}
	v.passed(obs)
	if v.stale { // all that was read is compared, so the next round can switch to the new publications
		v.close(ctx)
		v.replicated.at = time.Time{}
	}
	return false, nil
}

// next makes everything due that was written up to now, unless the rows of an earlier cut are still being compared. Only due rows
// are covered by the round's wait for replication; later changes may not have reached the other nodes.
func (v *Verifier) next(ctx context.Context) error {
	now, err := v.readOn(ctx)
	switch {
	case err != nil:
	case v.unfinished && v.writes.Due() > 0:
		v.cut.exposed = false
	default:
		v.writes.Cut()
		v.cut = now
		v.cut.exposed = v.writes.Due() > 0
	}
	return err
}

// readOn waits until the WAL has been read up to the present.
func (v *Verifier) readOn(ctx context.Context) (now cut, err error) {
	now.at = time.Now()
	now.end, err = v.o.Mesh.Engine.FlushedLSN(ctx, v.o.Node)
	if err != nil || now.end == v.cut.end {
		return now, err
	}
	return now, v.within(ctx, "the node's WAL has not been decoded up to its current LSN", func(ctx context.Context) error { return v.writes.Await(ctx, now.end) })
}

// owe requests a full comparison of the tables whose written rows are unknown.
func (v *Verifier) owe() {
	for table, why := range v.writes.Whole() {
		v.o.Owe(table, why)
	}
}

// within runs a wait with a time limit. If the wait is long, it is shown as an obstacle until the round ends.
func (v *Verifier) within(ctx context.Context, obstacle string, wait func(context.Context) error) error {
	long := time.AfterFunc(longWait, func() {
		v.mu.Lock()
		defer v.mu.Unlock()
		v.state.Obstacle = obstacle
	})
	defer long.Stop()
	ctx, cancel := context.WithTimeout(ctx, waitLimit)
	defer cancel()
	return wait(ctx)
}

// addDiffering periodically schedules the rows that are known to differ for another comparison.
func (v *Verifier) addDiffering() {
	now := time.Now()
	if !v.retry.Swap(false) && now.Sub(v.again) < againAfter*v.o.Interval {
		return
	}
	v.again = now
	known, _ := v.o.Ledger.Rows()
	for _, d := range known {
		spec, replicated := v.replicated.specs[d.Table]
		if len(d.Columns) > 0 && leftOut(spec, replicated) == "" { // else only a full comparison can check it
			v.writes.Add(bykey.RowSet{Table: d.Table, KeyColumns: d.Columns, Keys: []keyset.Key{d.Key}})
		}
	}
}

// open starts to read the WAL where the last process stopped.
func (v *Verifier) open(ctx context.Context, obs topology.Observation) error {
	n, _ := obs.Node(v.o.Node)
	i := slices.IndexFunc(n.Slots, func(s topology.Slot) bool { return s.Name == v.o.Slot })
	switch {
	case !n.Reachable:
		return fmt.Errorf("cannot read the WAL of %s to compare its recently written rows, because its PostgreSQL server is unreachable", v.o.Node)
	case i < 0 || n.Slots[i].WALStatus == "lost":
		return errors.New(noSlot(v.o.Slot))
	}
	end, err := v.o.Mesh.Engine.FlushedLSN(ctx, v.o.Node)
	if err != nil {
		return err
	}
	format, err := v.o.Mesh.Engine.Written(ctx, v.o.Node, v.publications)
	if err != nil {
		return err
	}
	from, why := v.place(n.Identity, end)
	if v.undecodable {
		from, why = end, "the node's recent WAL cannot be decoded, because it is older than one of the publications"
	}
	v.contests.forget()
	stream := wal.StreamOptions{Node: v.o.Node, Slot: v.o.Slot, Publications: v.publications, Format: format}
	writes, begins, err := v.o.Mesh.store().follow(ctx, n, from, stream, v.contests.reader(n.Authors()))
	if err != nil {
		return err
	}
	v.writes, v.cut, v.compared, v.unfinished, v.undecodable = writes, cut{}, begins, false, false
	if from != 0 && begins > from {
		why = "the WAL that the node has written since the last comparison is no longer retained"
	}
	if why != "" {
		for table := range v.replicated.specs {
			v.o.Owe(table, why)
		}
	}
	v.save(func(s *Saved) { s.SystemID, s.Timeline, s.Place = n.Identity.SystemID, n.Identity.Timeline, begins })
	v.o.Log.Debug("decoding the node's WAL for rows to compare", "node", v.o.Node, "from", begins, "slot", v.o.Slot)
	return nil
}

// place returns the LSN at which reading resumes. It is 0 if nothing has been compared yet, or if the node's WAL does not
// continue from there, as after a restore or promotion; in that case why is set.
func (v *Verifier) place(id topology.Identity, end topology.LSN) (from topology.LSN, why string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	s := v.saved
	if s.Place != 0 && (s.SystemID != id.SystemID || s.Timeline != id.Timeline || s.Place > end) {
		return 0, "the node was restored, promoted or replaced since the last comparison"
	}
	return s.Place, ""
}

// close stops reading the WAL. Rows that were read but not compared will be read again.
func (v *Verifier) close(ctx context.Context) {
	v.closeSessions()
	if v.writes == nil {
		return
	}
	v.owe()
	if err := v.writes.Close(context.WithoutCancel(ctx)); err != nil {
		v.o.Log.Debug("the WAL decoding session did not end cleanly", "error", err)
	}
	v.writes, v.stale = nil, false
}

// closeSessions closes the sessions that were kept from the last round.
func (v *Verifier) closeSessions() {
	if v.kept != nil {
		v.kept.close()
		v.kept = nil
	}
}

// passed records that everything the node wrote up to the cut has been compared. If the cut is exposed, the saved LSN stays
// before it, so that its writes are read again after a restart. Otherwise nothing would show that changes which follow them in
// the WAL are older.
func (v *Verifier) passed(obs topology.Observation) {
	v.contests.age()
	n, _ := obs.Node(v.o.Node)
	differing, _ := v.o.Ledger.Rows()
	place, owed := v.cut.end, v.contests.owed()
	if v.cut.exposed && !v.stale { // a new publication cannot decode WAL that is older than itself
		place = v.compared
	}
	v.compared = v.cut.end
	v.save(func(s *Saved) {
		s.SystemID, s.Timeline, s.Place, s.Until = n.Identity.SystemID, n.Identity.Timeline, place, v.cut.at.UTC()
		s.Differing, s.Owed = differing, owed
	})
	v.mu.Lock()
	defer v.mu.Unlock()
	v.state.Until = v.cut.at
}

func (v *Verifier) save(change func(*Saved)) {
	v.mu.Lock()
	change(&v.saved)
	saved := v.saved
	v.mu.Unlock()
	v.o.Save(saved)
}

// refresh reads the list of replicated tables. It requests a full comparison of tables that are new or were excluded until
// now, because their rows have never been compared.
func (v *Verifier) refresh(ctx context.Context, obs topology.Observation) error {
	publications, err := v.o.Mesh.Engine.Sending(ctx, v.o.Node)
	if err != nil {
		return err
	}
	now, err := v.o.Mesh.read(ctx, obs)
	if err != nil {
		return err
	}
	v.replicated = now
	v.stale = v.writes != nil && !slices.Equal(publications, v.publications)
	if v.stale {
		return nil // compare a new table in full only once its writes are followed, or some would be missed
	}
	v.publications = publications
	replicates := func(t topology.TableName) bool { _, yes := now.specs[t]; return yes }
	v.o.Ledger.keep(replicates)
	var before []string
	names := []string{} // not nil: an empty list is a known result too
	for t, spec := range now.specs {
		if leftOut(spec, true) == "" {
			names = append(names, t.String())
		}
	}
	slices.Sort(names)
	v.mu.Lock()
	v.state.Left = maps.Clone(v.state.Left)
	maps.DeleteFunc(v.state.Left, func(t topology.TableName, _ string) bool { return !replicates(t) })
	before = v.saved.Tables
	v.mu.Unlock()
	if before != nil && slices.Equal(names, before) {
		return nil
	}
	for t, spec := range now.specs {
		if before != nil && leftOut(spec, true) == "" && !slices.Contains(before, t.String()) {
			v.o.Owe(t, "it was not compared before")
		}
	}
	v.save(func(s *Saved) { s.Tables = names })
	return nil
}
