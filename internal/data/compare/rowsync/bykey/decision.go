package bykey

import (
	"context"
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/integrity"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// Decision is an examined row with the decision about it.
type Decision struct {
	*Suspect
	conflict.Verdict
	// Returns is set for a row that is removed only to unblock an apply worker, which is about to insert it again. Its
	// children may be without a parent for that moment.
	Returns bool
	// Tried is set once the gate has admitted the repair. After an error it is then unknown what was written.
	Tried bool
	// Written counts the losers on which the row was written. On the others it had changed meanwhile, or Refused gives the reason.
	Written int
	// given is the version to write if no node has it.
	given *gate.Saved
	// follows is set if earlier changes to individual columns may still be merged after this repair; see db.RepairFollows.
	follows bool
	// correction is set if amounts are added to the one loser's version, instead of replacing it.
	correction *correction
}

// Refused returns why a constraint rejected the repair of the row, or nil.
func (s *Suspect) Refused() error { return s.problem }

// Remove deletes or replaces, on the given replicas, rows that block apply workers.
func (v *Verifier) Remove(ctx context.Context, t *Compared, all []*Decision, on ...int) error {
	waiting, err := v.amongDeferred(ctx, t, suspectsOf(all))
	if err != nil {
		return err
	}
	for _, m := range all {
		m.Losers, m.Reason, m.problem = on, conflict.InTheWay, waiting[m.Suspect]
	}
	all = slices.DeleteFunc(slices.Clone(all), func(m *Decision) bool { return m.problem != nil })
	if len(all) == 1 { // a single row depends on no other, so check it before it is announced and saved
		if err := all[0].findChildren(ctx); err != nil || all[0].problem != nil {
			return err
		}
	}
	err = v.enqueue(ctx, t, all, func(ctx context.Context, rows RowSet) (err error) {
		for _, at := range on {
			if tell := t.On[at].removing; err == nil && tell != nil {
				err = tell(ctx, rows)
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	return v.writeQueued(ctx)
}

// enqueue is the only path by which decisions are written. It confirms that missing rows are really missing, asks the gate,
// notifies the caller, and saves the losing versions. Only then is each version replaced, unless it has changed since it was
// read. Rows of a table with foreign keys are left for writeQueued, which orders them with those of other tables.
func (v *Verifier) enqueue(ctx context.Context, t *Compared, all []*Decision, tell func(context.Context, RowSet) error) error {
	err := t.findHidden(ctx, suspectsOf(all))
	all = slices.DeleteFunc(slices.Clone(all), func(m *Decision) bool { return m.hidden() != nil })
	if err != nil || len(all) == 0 {
		return err
	}
	if err := t.openGuards(ctx); err != nil {
		return err
	}
	intent, fresh := v.intent(t, all)
	if err := v.admit(ctx, intent); err != nil {
		return err
	}
	if tell != nil && len(fresh.Keys) > 0 {
		if err := tell(ctx, fresh); err != nil {
			return err
		}
	}
	if err := v.save(ctx, t, all); err != nil {
		return err
	}
	for _, m := range all {
		m.Tried = true
	}
	if all[0].correction != nil {
		return v.writeCorrections(ctx, all)
	}
	if !t.hasForeignKeys() {
		return v.write(ctx, [][]*Decision{all})
	}
	v.queued = append(v.queued, all)
	return nil
}

// writeQueued writes the decisions that enqueue has queued.
func (v *Verifier) writeQueued(ctx context.Context) error {
	tables := parentsFirst(v.queued)
	v.queued = nil
	return v.write(ctx, tables)
}

// write carries out the decisions for several tables, which must be ordered parents first. It does the deletions first, in
// reverse table order, because a row that is to be deleted may block another one.
func (v *Verifier) write(ctx context.Context, tables [][]*Decision) error {
	var steps [][]*Decision
	for _, all := range slices.Backward(tables) {
		steps = append(steps, slices.DeleteFunc(slices.Clone(all), func(m *Decision) bool { return !m.deletes() }))
	}
	for _, all := range tables {
		steps = append(steps, slices.DeleteFunc(slices.Clone(all), (*Decision).deletes))
	}
	var refused []refusal
	for step, all := range steps {
		if len(all) == 0 {
			continue
		}
		b := &bulk{Verifier: v, table: all[0].Table, step: step, rows: bulkRows}
		if err := b.repair(ctx, all); err != nil {
			return err
		}
		refused = append(refused, b.refused...)
	}
	if len(refused) == 0 {
		return nil
	}
	return v.retry(ctx, refused, slices.Concat(tables...))
}

func (m *Decision) deletes() bool {
	if m.Table.Whole {
		return slices.ContainsFunc(m.Losers, m.takesFrom)
	}
	return m.Winner < 0
}

func (v *Verifier) admit(ctx context.Context, what gate.Intent) error {
	return gate.Of(v.gate).Admit(ctx, what)
}

// intent describes a repair for the gate. fresh are the rows that are repaired for the first time.
func (v *Verifier) intent(t *Compared, all []*Decision) (what gate.Intent, fresh RowSet) {
	what = gate.Intent{Table: t.Name, Rows: len(all)}
	fresh = RowSet{Table: t.Name, Whole: t.Whole, KeyColumns: schema.KeyNames(t.On[0].Key)}
	gaps := conflict.Situation{Lost: v.Touched.Origins}
	for _, m := range all {
		for _, i := range m.Losers {
			if !slices.Contains(what.Nodes, t.Names[i]) {
				what.Nodes = append(what.Nodes, t.Names[i])
			}
		}
		if m.repairs > 1 {
			continue
		}
		fresh.Keys = append(fresh.Keys, m.Key)
		// Do not count a laggard that got a row from the gap and now gets its later changes: it is only catching up.
		if slices.ContainsFunc(m.Losers, func(i int) bool {
			return m.takesFrom(i) && !m.catchesUp(i) && (!gaps.InGap(m.Dated[i].Write()) || slices.Contains(m.Touch.Holders, t.Names[i]))
		}) {
			what.Replaces++
			if !t.Whole && v.Situation(m.Suspect).Routine(m.Verdict) {
				what.Routine++
			}
		}
	}
	return what, fresh
}

// takesFrom reports whether the decision makes a replica lose its version, or some of its copies.
func (m *Decision) takesFrom(at int) bool {
	return slices.Contains(m.Losers, at) && m.Versions[at].Present && (!m.Table.Whole || m.Versions[at].Copies() > m.copies())
}

// copies returns how many copies every node is to have of a row without a key.
func (m *Decision) copies() int {
	switch {
	case m.given != nil:
		return m.given.Copies
	case m.Tally != nil:
		return m.Tally.Copies
	case m.Winner < 0:
		return 0
	}
	return m.Versions[m.Winner].Copies()
}

// Lend temporarily inserts a row that no node has, unless it conflicts with an existing row. It replaces nothing, and skips
// the foreign key checks because the caller deletes the row again.
func (v *Verifier) Lend(ctx context.Context, r *Replica, by keyset.Stamp, columns []string, values [][]byte) error {
	if err := r.confirmUnused(ctx, integrity.RowOf(columns, values)); err != nil {
		return err
	}
	if err := v.admit(ctx, gate.Intent{Table: r.Tab.Name, Nodes: []string{r.Node}, Rows: 1}); err != nil {
		return err
	}
	return r.writeAt(ctx, by, r.insert(columns)+" ON CONFLICT DO NOTHING", values)
}
