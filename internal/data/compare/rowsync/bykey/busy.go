package bykey

import (
	"context"
	"maps"
	"slices"
	"strings"

	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
)

// A row that is written more often than a change takes to arrive is never seen equal, and never stays the same for a
// barrier. It needs no repair if replication has replaced all that the nodes had of it. That is checked for each column,
// because an UPDATE is sent without the TOAST values that it did not change.

// busyAfter is the number of rounds in a row in which a row must have changed to count as busy. A single conflict thus
// stays in the comparison until it is repaired.
const busyAfter = 2

// turnover is what the readings of a busy row have shown so far.
type turnover struct {
	// old has, for each replica and column, the digest of a value that has not been seen replaced or equal yet.
	old [][]string
	// authors has, for each replica, the origins of the versions that were read.
	authors []map[string]bool
}

// closeReplaced counts busy rows as equal once they differ only by writes that are younger than the comparison.
func (v *Verifier) closeReplaced(ctx context.Context, t *Compared, all []*Suspect) error {
	if len(all) == 0 || t.Whole || t.fork != nil || t.On[0].reads != nil {
		return nil
	}
	var busy []*Suspect
	for _, s := range all {
		if s.stillBusy() {
			busy = append(busy, s)
		}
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
		s.busyRounds, s.turnover = 0, nil
		return false
	}
	s.busyRounds++
	mayNeedMerge := s.crossed && s.doubts > 0
	return s.busyRounds >= busyAfter && s.Touch.LostClash == nil && !mayNeedMerge
}

// replaced adds a reading, with the digests by replica and column. It reports whether each column has been equal or has
// changed on every replica, and writes of one node have reached them all.
func (s *Suspect) replaced(now [][]string) bool {
	if slices.ContainsFunc(now, func(row []string) bool { return row == nil }) {
		return false
	}
	if s.turnover == nil {
		s.turnover = &turnover{}
		for _, row := range now {
			s.turnover.old = append(s.turnover.old, slices.Clone(row))
			s.turnover.authors = append(s.turnover.authors, map[string]bool{})
		}
	}
	done := true
	for at, old := range s.turnover.old {
		s.turnover.authors[at][s.Versions[at].Stamp.Author] = true
		for i, has := range now[at] {
			differs := slices.ContainsFunc(now, func(row []string) bool { return row[i] != has })
			if !differs || has != old[i] {
				old[i] = ""
			}
			done = done && old[i] == ""
		}
	}
	return done && slices.ContainsFunc(slices.Collect(maps.Keys(s.turnover.authors[0])), s.turnover.reachedAll)
}

// reachedAll reports whether each replica has had a version from that node.
func (t *turnover) reachedAll(author string) bool {
	return author != "" && !slices.ContainsFunc(t.authors, func(seen map[string]bool) bool { return !seen[author] })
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
