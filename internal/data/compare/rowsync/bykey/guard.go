package bykey

import (
	"context"
	"errors"
	"slices"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/repair/integrity"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// This file applies the checks of package integrity to repairs.

// findHidden sets the problem of rows that a node seems to lack, if that node's index is corrupt. Otherwise such a row would
// be inserted a second time, or would count as deleted and be removed from the other nodes.
func (t *Compared) findHidden(ctx context.Context, all []*Suspect) error {
	if t.Whole || !slices.ContainsFunc(all, (*Suspect).missing) {
		return nil
	}
	damage := make([]*topology.Fault, len(t.On))
	err := parallel.Each(t.On, func(at int, r *Replica) (err error) {
		missing := slices.DeleteFunc(slices.Clone(all), func(s *Suspect) bool { return s.Versions[at].Present })
		damage[at], err = integrity.ConfirmMissing(ctx, r.Conn, r.Node, r.Tab, r.Key, keysOf(missing))
		if err != nil {
			return r.Wrap(err)
		}
		return nil
	})
	for at, fault := range damage {
		for _, s := range all {
			if fault != nil && !s.Versions[at].Present {
				s.problem = fault
			}
		}
	}
	return err
}

// hidden returns the fault of a row that findHidden has found; else nil.
func (s *Suspect) hidden() *topology.Fault {
	if fault, is := errors.AsType[*topology.Fault](s.problem); is && fault.Code == integrity.IndexCorrupt {
		return fault
	}
	return nil
}

// openGuards reads the table's foreign keys on each replica, once.
func (t *Compared) openGuards(ctx context.Context) error {
	return parallel.Each(t.On, func(_ int, r *Replica) (err error) {
		if r.guard != nil {
			return nil
		}
		r.guard, err = integrity.Open(ctx, r.Conn, r.Node, r.Tab, r.Key, t.Whole)
		if err != nil {
			return r.Wrap(err)
		}
		return nil
	})
}

// confirmUnused fails if a corrupt index hides a row that has one of the keys of the given row.
func (r *Replica) confirmUnused(ctx context.Context, row integrity.Row) error {
	for _, index := range r.Tab.Keys {
		var key keyset.Key
		for _, c := range index.Columns {
			if value := row[c.Name]; value != nil {
				key = append(key, string(value))
			}
		}
		if len(key) < len(index.Columns) {
			continue
		}
		damage, err := integrity.ConfirmMissing(ctx, r.Conn, r.Node, r.Tab, index.Columns, []keyset.Key{key})
		if damage != nil {
			return damage
		}
		if err != nil {
			return r.Wrap(err)
		}
	}
	return nil
}

func (r *Replica) hasForeignKeys() bool { return len(r.guard.Incoming)+len(r.guard.Outgoing) > 0 }

func (t *Compared) hasForeignKeys() bool {
	return slices.ContainsFunc(t.On, (*Replica).hasForeignKeys)
}

// parentsFirst orders the decisions of several tables so that referenced tables come first, using the foreign keys of one node.
func parentsFirst(tables [][]*Decision) (out [][]*Decision) {
	keys := make([]schema.ForeignKeys, len(tables))
	for i, all := range tables {
		t := all[0].Table
		if at := slices.Index(t.Names, tables[0][0].Table.Names[0]); at >= 0 {
			keys[i] = t.On[at].guard.ForeignKeys
		}
	}
	for _, i := range schema.ParentsFirst(keys) {
		out = append(out, tables[i])
	}
	return out
}

// onReplica returns the edits of one replica.
func onReplica(edits []edit, at int) []edit {
	return slices.DeleteFunc(slices.Clone(edits), func(e edit) bool { return e.loser != at })
}

// withEffects fills in what each edit does to foreign key columns. It drops the edits of rows that have changed since they
// were read.
func (t *Compared) withEffects(ctx context.Context, edits []edit) (out []edit, err error) {
	for at, r := range t.On {
		some := onReplica(edits, at)
		if r.hasForeignKeys() {
			some, err = r.withEffects(ctx, at, some)
			if err != nil {
				return nil, err
			}
		}
		out = append(out, some...)
	}
	return out, nil
}

func (r *Replica) withEffects(ctx context.Context, at int, edits []edit) (out []edit, err error) {
	var replacing []edit
	var rows []*Suspect
	for _, e := range edits {
		e.effect.Key = e.Key
		switch {
		case e.Returns:
		case e.Table.Whole && e.takesFrom(at):
			e.effect.Old = integrity.RowOf(schema.KeyNames(r.Key), e.params)
		case e.Table.Whole:
			e.effect.New = integrity.RowOf(schema.KeyNames(r.Key), e.params)
		default:
			if e.Winner >= 0 {
				e.effect.New = integrity.RowOf(e.Table.Columns, e.values)
			}
			if e.Versions[at].Present {
				replacing, rows = append(replacing, e), append(rows, e.Suspect)
				continue
			}
		}
		out = append(out, e)
	}
	columns := r.guard.Columns()
	err = r.rows(ctx, columns, at, rows, func(i int, values [][]byte) error {
		replacing[i].effect.Old = integrity.RowOf(columns, values)
		out = append(out, replacing[i])
		return nil
	})
	return out, err
}

// holdParents holds back the edits of a row on all replicas if the row has children on any of them, or a client is adding one.
// Those children would be replicated to the other nodes, and be orphans there.
func (t *Compared) holdParents(ctx context.Context, edits []edit) (free []edit, held []refusal, err error) {
	why := map[*Decision]error{}
	for at, r := range t.On {
		if len(r.guard.Incoming) == 0 {
			continue
		}
		some := slices.DeleteFunc(onReplica(edits, at), func(e edit) bool { return e.effect.Old == nil })
		found, err := r.guard.AwaitChildren(ctx, r.Conn, effects(some))
		if err != nil {
			return nil, nil, r.Wrap(err)
		}
		for i, violation := range found {
			why[some[i].Decision] = violation
		}
	}
	for _, e := range edits {
		if err := why[e.Decision]; err != nil {
			held = append(held, refusal{edit: e, err: err})
		} else {
			free = append(free, e)
		}
	}
	return free, held, nil
}

// findChildren sets the problem of a decision that would permanently delete a row with children.
func (m *Decision) findChildren(ctx context.Context) error {
	if m.Winner >= 0 || m.Returns {
		return nil
	}
	if err := m.Table.openGuards(ctx); err != nil {
		return err
	}
	for _, at := range m.Losers {
		r := m.Table.On[at]
		found, err := r.guard.Children(ctx, r.Conn, []integrity.Write{{Key: m.Key}})
		if err != nil {
			return r.Wrap(err)
		}
		if found[0] != nil {
			m.problem = found[0]
		}
	}
	return nil
}

// findOrphans sets Version.Orphan for versions that would win against a deletion but have no parent. A version with children is
// not flagged, because deleting it would orphan them instead. Tables with two diverged histories are skipped, because reconciling
// them has its own check.
func (v *Verifier) findOrphans(ctx context.Context, t *Compared, all []*Suspect) error {
	if t.Whole || t.fork != nil || t.On[0].reads != nil {
		return nil
	}
	all = slices.DeleteFunc(slices.Clone(all), func(s *Suspect) bool {
		return s.closed || !v.Policy.Conflicts.OverridesDeletion(v.Situation(s))
	})
	if len(all) == 0 {
		return nil
	}
	if err := t.openGuards(ctx); err != nil {
		return err
	}
	keys, deletions := keysOf(all), make([]integrity.Write, len(all))
	for i, key := range keys {
		deletions[i].Key = key
	}
	for at, r := range t.On {
		if len(r.guard.Outgoing) == 0 {
			continue
		}
		violated, err := r.guard.Orphans(ctx, r.Conn, keys)
		if err != nil {
			return r.Wrap(err)
		}
		children, err := r.guard.Children(ctx, r.Conn, deletions)
		if err != nil {
			return r.Wrap(err)
		}
		for i, s := range all {
			s.Dated[at].Orphan = len(violated[i]) > 0 && children[i] == nil
		}
	}
	return nil
}

// excuseOrphans allows rejected rows to violate the foreign keys that they already violate on the winning node. Such a key is
// NOT VALID, or was broken by replication itself. Copying the row does no new harm, and is what replication would have done.
func excuseOrphans(ctx context.Context, refused []refusal) error {
	from := map[*Replica][]*refusal{}
	for i, f := range refused {
		if f.effect.New != nil && f.Winner >= 0 && f.given == nil && len(f.replica().guard.Outgoing) > 0 {
			r := f.Table.On[f.Winner]
			from[r] = append(from[r], &refused[i])
		}
	}
	for r, all := range from {
		keys := make([]keyset.Key, len(all))
		for i, f := range all {
			keys[i] = f.Key
		}
		violated, err := r.guard.Orphans(ctx, r.Conn, keys)
		if err != nil {
			return r.Wrap(err)
		}
		for i, f := range all {
			f.effect.Orphan = violated[i]
		}
	}
	return nil
}

// mostPostponed is how many rounds of comparison a row waits for other rows. That is enough even for a missing parent that must
// first win a conflict over a unique value.
const mostPostponed = 6

// postponeDependent gives rows that a foreign key has rejected another round while other rows are still open, because a
// missing parent takes one round longer to confirm than a changed child. After that, they wait for any rows that have not been
// read yet.
func (v *Verifier) postponeDependent(suspects []*Suspect) {
	open := len(v.added) > 0 || slices.ContainsFunc(suspects, func(s *Suspect) bool { return !s.closed && s.problem == nil })
	for _, s := range suspects {
		switch {
		case s.closed || !integrity.Violated(s.problem):
		case open && s.postponed < mostPostponed:
			s.reopen(s.postponed + 1)
		case v.incomplete:
			s.closed, v.dependent = true, append(v.dependent, s)
		}
	}
}

// resumeDependent reopens and returns the rows that were waiting for all rows to be read.
func (v *Verifier) resumeDependent() []*Suspect {
	for _, s := range v.dependent {
		s.reopen(0)
	}
	v.incomplete = false
	return v.dependent
}

// reopen lets a rejected row be repaired again, without counting or announcing it a second time.
func (s *Suspect) reopen(postponed int) {
	s.problem, s.blockedBy, s.closed, s.repairs, s.postponed = nil, nil, false, 1, postponed
}
