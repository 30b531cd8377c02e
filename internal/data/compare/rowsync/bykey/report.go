package bykey

import (
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/sql/schema"
	"healer/topology"
)

// The conflicts that a comparison finds. The node is the one that lacked the winning
// write.
const (
	// FoundDiffering: the node has another version of the row.
	FoundDiffering topology.ConflictKind = "row_differs"
	// FoundMissing: the node has no such row, or too few copies of it.
	FoundMissing topology.ConflictKind = "row_missing"
	// FoundDeleted: the node has a row that was deleted, or too many copies.
	FoundDeleted topology.ConflictKind = "row_deleted"
	// FoundUndecided: nothing shows which version wins. There is one entry for each node, with its version.
	FoundUndecided topology.ConflictKind = "row_undecided"
)

// conflict describes a repair for the report.
func (m *Decision) conflict(i int) topology.RowConflict {
	s, d, old := m.Suspect, m.Verdict, m.Dated[i]
	c := topology.RowConflict{
		Kind: FoundDiffering, Table: s.Table.Name.String(), Key: schema.NamedKey(s.Table.On[i].Key, s.Key, s.Table.Whole), Node: s.Table.Names[i],
		Remote: topology.RowWrite{Node: d.By.Author, At: d.By.Time()}, Action: topology.ActionApplied,
	}
	if old.Present {
		c.Local = &topology.RowWrite{Node: old.Write().Author, At: old.Write().Time()}
	}
	switch {
	case d.Reason.Undecided():
		c.Kind = FoundUndecided
	case d.Winner < 0, s.Table.Whole && m.takesFrom(i):
		c.Kind, c.Action = FoundDeleted, topology.ActionDeleted
	case !old.Present, s.Table.Whole:
		c.Kind, c.Action = FoundMissing, topology.ActionAdded
	}
	return c
}

// reportStuck reports a row that is left unrepaired, once for each survivor that lacks the winning version.
func (v *Verifier) reportStuck(s *Suspect, d conflict.Verdict) {
	for i := range s.Versions {
		if !d.Reason.Undecided() && !slices.Contains(d.Losers, i) {
			continue
		}
		c := (&Decision{Suspect: s, Verdict: d}).conflict(i)
		c.Action = topology.ActionStopped
		var pg *pgconn.PgError
		if errors.As(s.problem, &pg) {
			c.Constraint = pg.ConstraintName
		}
		if s.blockedBy != nil {
			c.OtherKey = s.blockedBy.Key
			c.Local = &topology.RowWrite{Node: s.blockedBy.By.Author, At: s.blockedBy.By.Time()}
		}
		v.conflicts.Add(c)
	}
}

// written reports an edit that has changed a row.
func (v *Verifier) written(e edit) {
	e.Written++
	v.conflicts.Add(e.conflict(e.loser))
}

// reading describes the version of the row on one replica.
func (s *Suspect) reading(at int) RowVersion {
	v := s.Versions[at]
	out := RowVersion{Node: s.Table.Names[at], Present: v.Present, Digest: v.Digest}
	if !v.Present {
		return out
	}
	out.Undated = s.Dated != nil && !s.Dated[at].Dated()
	if s.Dated != nil && !out.Undated {
		v = s.Dated[at]
	}
	out.Author, out.At = v.Stamp.Author, v.Stamp.Time()
	return out
}

func (s *Suspect) readings() []RowVersion {
	out := slices.Grow([]RowVersion(nil), len(s.Versions))
	for at := range s.Versions {
		out = append(out, s.reading(at))
	}
	return out
}
