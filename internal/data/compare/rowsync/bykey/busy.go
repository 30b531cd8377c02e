package bykey

import (
	"context"
	"slices"
	"strings"

	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/topology"
)

// A row that is written more often than a change takes to arrive is never seen equal, and never stays the same for a
// barrier. It needs no repair if replication has replaced all that the nodes had of it. That is checked for each column,
// because an UPDATE is sent without the TOAST values that it did not change.

// busyAfter is the number of rounds in a row in which a row must have changed to count as busy. A single conflict thus
// stays in the comparison until it is repaired.
const busyAfter = 2

// Replicated reports whether each of the nodes receives the others' changes to a table.
type Replicated func(table topology.TableName, nodes []string) (bool, error)

// WithReplicated returns a policy under which busy rows of the replicated tables can count as equal.
func WithReplicated(p Policy, replicated Replicated) Policy {
	p.replicated = replicated
	return p
}

// closeReplaced counts busy rows as equal once they differ only by writes that are younger than the comparison.
func (v *Verifier) closeReplaced(ctx context.Context, t *Compared, all []*Suspect) error {
	if v.Policy.replicated == nil || t.Whole {
		return nil
	}
	if t.fork != nil && !t.doubtsSums {
		return nil
	}
	var busy []*Suspect
	for _, s := range all {
		if s.stillBusy() {
			busy = append(busy, s)
		}
	}
	if len(busy) == 0 {
		return nil
	}
	if replicated, err := v.Policy.replicated(t.Name, t.Names); !replicated {
		return err
	}
	for some := range slices.Chunk(busy, v.rowsAtOnce()) {
		digests, err := v.columnDigests(ctx, some)
		if err != nil {
			return err
		}
		for _, s := range some {
			if s.replaced(digests[s]) {
				s.closeEqual()
			}
		}
	}
	return nil
}

// stillBusy counts a round of comparison, and reports whether the row is busy and no other decision about it is open.
func (s *Suspect) stillBusy() bool {
	if s.closed || s.barriers > 0 {
		s.busyRounds, s.unreplaced = 0, nil
		return false
	}
	s.busyRounds++
	if len(s.Table.deltas) > 0 && !s.sums.known { // replication never replaces a sum
		return false
	}
	mayNeedMerge := s.crossed && s.doubts > 0
	return s.busyRounds >= busyAfter && s.Touch.LostClash == nil && !mayNeedMerge
}

// replaced adds a reading, with the digests by replica and column. It reports whether each column has been equal or has
// changed on every replica.
func (s *Suspect) replaced(now [][]string) bool {
	if slices.ContainsFunc(now, func(row []string) bool { return row == nil }) {
		return false
	}
	if s.unreplaced == nil {
		for _, row := range now {
			s.unreplaced = append(s.unreplaced, slices.Clone(row))
		}
	}
	done := true
	for at, old := range s.unreplaced {
		for i, has := range now[at] {
			differs := slices.ContainsFunc(now, func(row []string) bool { return row[i] != has })
			if !differs || has != old[i] {
				old[i] = ""
			}
			done = done && old[i] == ""
		}
	}
	return done
}

// columnDigests reads rows of one table. Each has digests by replica and column, and none where it is missing.
func (v *Verifier) columnDigests(ctx context.Context, all []*Suspect) (map[*Suspect][][]string, error) {
	t, out := all[0].Table, map[*Suspect][][]string{}
	for _, s := range all {
		out[s] = make([][]string, len(t.On))
	}
	selects := []string{"k.i"}
	for _, name := range t.Columns {
		selects = append(selects, schema.DigestOf(schema.ColumnList([]string{name})))
	}
	return out, read(ctx, v.parts(all), func(r reading) query {
		return query{Statement: r.fromKeys(strings.Join(selects, ", ")), table: r.Tab, take: func(got db.Rows) error {
			for _, row := range got {
				var i int64
				if err := db.Numbers(row, &i); err != nil {
					return err
				}
				digests := out[r.part.rows[i-1]]
				for _, digest := range row[1:] {
					digests[r.at] = append(digests[r.at], string(digest))
				}
			}
			return nil
		}}
	})
}
