package bykey

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// saving collects versions for the gate and the policy's Keeper, and passes them on in batches.
type saving struct {
	*Verifier
	saved    []gate.Saved
	replaced []Replaced
	bytes    int
}

// save makes a durable copy of each version that the decisions overwrite or delete.
func (v *Verifier) save(ctx context.Context, t *Compared, all []*Decision) error {
	if v.gate == gate.Unchecked() && v.Policy.Replaced == nil {
		return nil
	}
	now, err := db.Now(ctx, t.On[0].Conn)
	if err != nil {
		return t.On[0].Wrap(err)
	}
	s := &saving{Verifier: v}
	for at, r := range t.On {
		for _, m := range all {
			if m.Reason == conflict.KeptSide && slices.Contains(m.Losers, at) && !m.Versions[at].Present {
				s.saved = append(s.saved, m.lack(at, now))
			}
		}
		losing := slices.DeleteFunc(slices.Clone(all), func(m *Decision) bool { return !m.takesFrom(at) })
		losing = slices.DeleteFunc(losing, func(m *Decision) bool { return s.addKnown(m, at, now) })
		columns := r.Tab.Stored() // a deletion also removes the columns that are not compared
		err := r.rows(ctx, columns, at, suspectsOf(losing), func(i int, values [][]byte) error {
			return s.add(ctx, losing[i], at, losing[i].version(at, now, columns, values))
		})
		if err != nil {
			return err
		}
	}
	return s.flush(ctx)
}

// addKnown adds the version that a replica loses if that need not be read, and reports whether it has.
func (s *saving) addKnown(m *Decision, at int, now int64) bool {
	switch t := m.Table; {
	case t.Whole:
		s.saved = append(s.saved, m.version(at, now, schema.KeyNames(t.On[at].Key), m.Key.Values()))
	case m.correction != nil:
		s.saved = append(s.saved, m.version(at, now, t.Columns, m.correction.before))
	default:
		return false
	}
	return true
}

// version returns the record of the version that a replica loses.
func (m *Decision) version(at int, now int64, columns []string, values [][]byte) gate.Saved {
	t, write := m.Table, m.Dated[at].Write()
	out := gate.Saved{
		Table: t.Name, KeyColumns: schema.KeyNames(t.On[at].Key), Key: m.Key, Node: t.Names[at], Fate: gate.Deleted, Reason: string(m.Reason),
		Author: write.Author, At: write.Time(), Columns: columns, Values: values, Compared: t.Columns,
		SavedAt: keyset.Time(max(now, m.By.At, write.At)), // another node's clock may be ahead
	}
	switch {
	case t.Whole:
		out.Copies = m.Versions[at].Copies()
		if m.copies() > 0 {
			out.Stands = strconv.Itoa(m.copies())
		}
	case m.given != nil:
		out.Fate, out.Stands = gate.Overwritten, schema.Digest(m.given.ValuesOf(t.Columns))
	case m.Winner >= 0:
		out.Fate, out.Stands = gate.Overwritten, m.Versions[m.Winner].Digest
	}
	return out
}

// lack returns the record that a replica did not have the row, so that an undo can remove it again.
func (m *Decision) lack(at int, now int64) gate.Saved {
	out := m.version(at, now, nil, nil)
	out.Fate = gate.Added
	if m.Table.Whole {
		out.Copies = m.copies()
	}
	return out
}

func (s *saving) add(ctx context.Context, m *Decision, at int, version gate.Saved) error {
	s.saved = append(s.saved, version)
	if k := s.Policy.Replaced; k != nil && k.wants(m, at) {
		s.replaced = append(s.replaced, Replaced{
			Table: version.Table, Key: m.Key, Lost: m.reading(at), Kept: m.reading(m.Winner),
			Columns: version.Compared, Values: version.ValuesOf(version.Compared),
		})
	}
	s.bytes += size(version.Values)
	if s.bytes < bulkBytes {
		return nil
	}
	return s.flush(ctx)
}

func (s *saving) flush(ctx context.Context) error {
	saved, replaced := s.saved, s.replaced
	s.saved, s.replaced, s.bytes = nil, nil, 0
	if len(saved) > 0 {
		if err := gate.Of(s.gate).Save(ctx, saved); err != nil {
			return fmt.Errorf("table %s: %w", saved[0].Table, err)
		}
	}
	if len(replaced) == 0 {
		return nil
	}
	return s.Policy.Replaced.Keep(replaced)
}

func size(values [][]byte) (n int) {
	for _, v := range values {
		n += len(v)
	}
	return n
}

func suspectsOf(all []*Decision) []*Suspect {
	out := make([]*Suspect, len(all))
	for i, m := range all {
		out[i] = m.Suspect
	}
	return out
}
