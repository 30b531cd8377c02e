package merge

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/topology"
)

// IntegrityAtRisk is the fault code for histories that cannot be reconciled without violating a constraint.
const IntegrityAtRisk = "integrity_at_risk"

// The kinds of hazards.
const (
	otherParent = "other_parent"
	orphan      = "orphan"
	duplicate   = "duplicate"
)

// hazard is a pair of rows that would be inconsistent after reconciling: one side's version of a child and its parent, or two
// rows with the same unique value.
type hazard struct {
	kind, constraint string
	row, other       rowID
	side             conflict.Side
}

// check fails if an operator has to choose. If Keep names a side, it resolves the hazards in favour of that side, and then any
// new hazards that result. This terminates, because each row is chosen at most once and removed at most once, and the rows of
// one side are consistent with each other.
func (m *Reconciliation) check(ctx context.Context) error {
	defer m.forecast()
	if err := m.undecided(); err != nil {
		return err
	}
	for again := true; again; {
		hazards, err := m.hazards(ctx)
		if err != nil || len(hazards) == 0 {
			return err
		}
		m.list(hazards)
		if m.Keep == "" {
			return m.atRisk(len(hazards))
		}
		again = false
		for _, h := range hazards {
			again = m.resolveHazard(h) || again
		}
		if err := errors.Join(m.extendChoice(ctx, conflict.Returned), m.extendChoice(ctx, conflict.Survivors)); err != nil {
			return err
		}
	}
	return nil
}

// resolveHazard resolves a hazard in favour of the kept side, and reports whether that changed anything.
func (m *Reconciliation) resolveHazard(h hazard) (changed bool) {
	keep, first, other := m.sideOf(m.Keep), m.rows[h.row], m.rows[h.other]
	changed = other.choose(keep)
	switch {
	case h.kind == duplicate:
		return first.choose(keep) || changed
	case other.keeps(h.side) && other.remains():
		return changed // the child has its parent back
	case first.equal || h.side == keep:
		return first.choose(neither) || changed // the kept side has a child of the parent that is removed
	default:
		return first.choose(keep) || changed
	}
}

// extendChoice extends the operator's choice along the foreign keys, as they are on one side. Rows that a cascade deleted or
// changed then come back with their parent, and an undo finds all rows that belong together.
func (m *Reconciliation) extendChoice(ctx context.Context, side conflict.Side) error {
	var ties []related
	differing := m.where(func(r *row) bool { return r.has[side] && (!r.equal || r.chosen) })
	for _, ref := range m.catalog.references {
		moved, err := m.differIn(ctx, ref, differing[ref.Parent])
		if err != nil {
			return err
		}
		// A parent ties its children to this side only if the other side does not have it with the same referenced values.
		pairs, err := m.children(ctx, ref, side, slices.DeleteFunc(slices.Clone(differing[ref.Parent]), func(id rowID) bool {
			return m.rows[id].has[side.Other()] && !m.rows[id].Reused && !moved[id]
		}))
		if err != nil {
			return err
		}
		ties = append(ties, pairs...)
	}
	keep := m.sideOf(m.Keep)
	for again := true; again; {
		again = false
		for _, t := range ties {
			switch parent, child := m.rows[t.of], m.rows[t.found]; {
			case parent.chosen && !child.chosen && !child.equal:
				child.winner, child.chosen, again = keep, true, true
			case child.chosen && !parent.chosen && !parent.keeps(side) && !parent.overwritten:
				parent.winner, parent.chosen, again = keep, true, true
			}
		}
	}
	return nil
}

// where returns the rows that satisfy is, by table.
func (m *Reconciliation) where(is func(*row) bool) map[topology.TableName][]rowID {
	out := map[topology.TableName][]rowID{}
	for id, r := range m.rows {
		if is(r) {
			out[id.table] = append(out[id.table], id)
		}
	}
	return out
}

// hazards finds the hazards among the differing rows and the rows related to them.
func (m *Reconciliation) hazards(ctx context.Context) (all []hazard, err error) {
	m.addOverwritten()
	if len(m.where(func(r *row) bool { return r.winner != conflict.Survivors || r.Reused })) == 0 {
		return nil, nil // all nodes get the survivors' rows
	}
	brought := m.where(func(r *row) bool { return r.winner == conflict.Returned && r.remains() && !r.equal })
	for _, u := range m.catalog.uniques {
		pairs, err := m.rivals(ctx, u, brought[u.Table])
		if err != nil {
			return nil, err
		}
		for _, p := range pairs {
			if rival := m.rows[p.found]; rival.winner == conflict.Survivors && !rival.equal {
				all = append(all, hazard{kind: duplicate, constraint: u.Name, row: p.of, other: p.found, side: conflict.Returned})
			}
		}
	}
	for _, side := range []conflict.Side{conflict.Returned, conflict.Survivors} {
		replaced := m.where(func(r *row) bool { return r.has[side] && !r.keeps(side) })
		for _, ref := range m.catalog.references {
			found, err := m.abandoned(ctx, ref, side, replaced[ref.Parent])
			if err != nil {
				return nil, err
			}
			all = append(all, found...)
		}
	}
	slices.SortFunc(all, func(a, b hazard) int { return cmp.Or(a.other.compare(b.other), a.row.compare(b.row)) })
	return all, nil
}

// abandoned finds the children on one side that would be kept while their parents on that side are deleted or replaced.
func (m *Reconciliation) abandoned(ctx context.Context, ref reference, side conflict.Side, parents []rowID) (out []hazard, err error) {
	byKey := m.keyOf(ref.Parent).is(ref.Referenced)
	moved, err := m.differIn(ctx, ref, parents)
	if err != nil {
		return nil, err
	}
	gone := func(id rowID) bool { return !m.rows[id].remains() || moved[id] }
	parents = slices.DeleteFunc(slices.Clone(parents), func(id rowID) bool { return !gone(id) && !m.rows[id].Reused })
	pairs, err := m.children(ctx, ref, side, parents)
	for _, p := range pairs {
		h, child := hazard{kind: otherParent, constraint: ref.Name, row: p.found, other: p.of, side: side}, m.rows[p.found]
		if gone(p.of) {
			h.kind = orphan
		}
		switch {
		case !child.keeps(side):
		case child.equal && h.kind == otherParent && m.insertsSinceFork.on(side.Other(), p.found): // it references the other side's parent
		case child.equal && h.kind == orphan && !byKey && m.rows[p.of].winner != neither: // another row has the value there
		default:
			out = append(out, h)
		}
	}
	return out, err
}

func (m *Reconciliation) list(hazards []hazard) {
	for _, h := range hazards {
		if !m.listed[h] && len(m.listed) < mostListed {
			m.listed[h] = true
			m.report.Hazards = append(m.report.Hazards, Hazard{
				Kind: h.kind, Constraint: h.constraint, Node: m.holder(h.row, h.side), Row: m.name(h.row), Other: m.name(h.other),
			})
		}
	}
}

func (m *Reconciliation) atRisk(hazards int) error {
	var examples []string
	for _, h := range m.report.Hazards[:min(len(m.report.Hazards), inFaults)] {
		examples = append(examples, h.String())
	}
	return codes.New(IntegrityAtRisk).On(m.Node).
		Remedyf("correct the rows by hand (docs/operating/troubleshooting.md#changing-a-row-on-one-node), or choose whose rows "+
			"win: healer node readmit %s --keep %s --dry-run for the other nodes' rows, or --keep %[1]s for its own",
			m.Node, m.peers[0]).
		Errorf("%d rows cannot be reconciled with the other nodes because of foreign keys or unique constraints, "+
			"and are left as they are: %s", hazards, strings.Join(examples, "; "))
}

// forecast records in the report what writing the rows will do.
func (m *Reconciliation) forecast() {
	m.report.Partial = append(m.report.Partial[:m.partialDone], m.transactions.partial(m.rows, m.name)...)
	m.report.Partial = m.report.Partial[:min(len(m.report.Partial), mostListed)]
	m.report.Left = map[string]int{}
	for id := range m.left {
		m.report.Left[id.table.String()]++
	}
	if !m.DryRun {
		return
	}
	m.report.Planned = map[string]Planned{}
	for id, r := range m.rows {
		if r.reason.Undecided() && !r.chosen || r.equal && r.winner != neither {
			continue
		}
		table := id.table.String()
		p := m.report.Planned[table]
		for side, c := range map[conflict.Side]*Change{conflict.Returned: &p.Node, conflict.Survivors: &p.Others} {
			if !r.keeps(side) && (r.has[side] || r.remains()) {
				*c = c.with(r.has[side], r.remains())
			}
		}
		if r.contested() {
			p.Contested++
		}
		m.report.Planned[table] = p
		if r.reason.Assumed() {
			m.report.Assumed[table]++
		}
	}
}
