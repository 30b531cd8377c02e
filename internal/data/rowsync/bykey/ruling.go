package bykey

import (
	"context"
	"slices"

	"healer/internal/data/conflict"
	"healer/internal/data/gate"
	"healer/internal/data/keyset"
	"healer/internal/data/schema"
)

// Ruling is an examined row with the decision about it.
type Ruling struct {
	*Suspect
	conflict.Verdict
	// Tried is set once the gate is passed: after an error it is unknown what was written.
	Tried bool
	// Written counts the losers that were changed. The others had changed by then, or Refused says why not.
	Written int
	// given is the version to write if no node has it.
	given *gate.Saved
}

// Refused is why a constraint did not let a row be repaired; nil if none did.
func (s *Suspect) Refused() error { return s.problem }

// Remove carries out rulings about rows that block an apply worker on one replica.
func (v *Verifier) Remove(ctx context.Context, t *Compared, at int, all []*Ruling) error {
	for _, m := range all {
		m.Losers, m.Reason = []int{at}, conflict.InTheWay
	}
	return v.carryOut(ctx, t, all, t.On[at].removing)
}

// carryOut is the one way by which rows are changed. The gate admits the repair, the caller is told of it,
// the versions that go are saved, and only then each is replaced, unless it has changed since it was read.
func (v *Verifier) carryOut(ctx context.Context, t *Compared, all []*Ruling, tell func(context.Context, RowSet) error) error {
	if len(all) == 0 {
		return nil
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
	if t.Whole {
		return v.repairBags(ctx, t, all)
	}
	return v.repairAll(ctx, t, all)
}

func (v *Verifier) admit(ctx context.Context, what gate.Intent) error {
	if v.gate == nil {
		return nil
	}
	return v.gate.Admit(ctx, what)
}

// intent describes a repair for the gate. fresh are the rows that are repaired for the first time.
func (v *Verifier) intent(t *Compared, all []*Ruling) (what gate.Intent, fresh RowSet) {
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
		// That a laggard gets a row of the gap first and its later changes now is only catching up.
		if slices.ContainsFunc(m.Losers, func(i int) bool {
			return m.takesFrom(i) && !m.catchesUp(i) && (!gaps.InGap(m.Dated[i].Write()) || slices.Contains(m.Touch.Holders, t.Names[i]))
		}) {
			what.Replaces++
		}
	}
	return what, fresh
}

// takesFrom reports whether a replica loses a version, or copies, by the ruling.
func (m *Ruling) takesFrom(at int) bool {
	return slices.Contains(m.Losers, at) && m.Versions[at].Present && (!m.Table.Whole || m.Versions[at].Copies() > m.copies())
}

// copies is how often every node is to have a row of a table without a key.
func (m *Ruling) copies() int {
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

// Lend inserts a row that no node has, unless another one is in its way. It replaces nothing.
func (v *Verifier) Lend(ctx context.Context, r *Replica, by keyset.Stamp, columns []string, values [][]byte) error {
	if err := v.admit(ctx, gate.Intent{Table: r.Tab.Name, Nodes: []string{r.Node}, Rows: 1}); err != nil {
		return err
	}
	_, err := r.writeAt(ctx, by, r.insert(columns)+" ON CONFLICT DO NOTHING", values)
	return err
}
