package conflict

import (
	"testing"

	"healer/internal/sql/keyset"
)

const minuteInMicros = 60_000_000

func stampOf(author string, at int64) keyset.Stamp { return keyset.Stamp{At: at, Author: author} }

// holding is a row of which n1, n2 and n3 have these writes.
func holding(writes ...keyset.Stamp) Situation {
	s := Situation{Names: []string{"n1", "n2", "n3"}, Touch: &keyset.Row{}}
	for _, w := range writes {
		s.Versions = append(s.Versions, Version{
			Present: true, Digest: w.Author + keyset.Time(w.At).String(), Stamp: w, LogSince: 1, Log: &RowLog{Writers: s.Names},
		})
	}
	return s
}

func TestRoutineRepairs(t *testing.T) {
	t.Parallel()
	old, first, second := stampOf("n1", 2), stampOf("n1", 9*minuteInMicros), stampOf("n2", 9*minuteInMicros+1)
	for name, c := range map[string]struct {
		Situation
		routine bool
	}{
		"two nodes have swapped":            {holding(second, first, second), true},
		"a third got them the other way":    {holding(second, second, first), true},
		"a backlog overwrote a later write": {holding(second, old, second), true},
		"a third has skipped a transaction": {holding(second, second, old), false},
		"a write was not sent":              {holding(first, stampOf("", second.At), first), false},
		"a node has kept its own":           {holding(first, second, second), false},
		"one node wrote both":               {holding(second, second, stampOf("n2", second.At-1)), false},
	} {
		d := LastUpdateWins.Decide(c.Situation)
		if len(d.Losers) == 0 || c.Routine(d) != c.routine {
			t.Errorf("%s: %+v is routine: %v", name, d, c.Routine(d))
		}
	}
}

func TestOverwrittenWrites(t *testing.T) {
	t.Parallel()
	a, b, last := stampOf("n1", 10), stampOf("n2", 11), stampOf("n3", 12)
	for name, c := range map[string]struct {
		change   func(*Version)
		restored bool
	}{
		"no node has it":          {func(*Version) {}, true},
		"one has a later write":   {func(v *Version) { v.Stamp.At = 13 }, false},
		"one has deleted the row": {func(v *Version) { v.Present = false }, false},
		"a slow clock followed":   {func(v *Version) { v.Log.Order = []Precedence{{Earlier: last, Later: b}} }, false},
		"a log is too short":      {func(v *Version) { v.LogSince = 12 }, false},
		"a log has no order":      {func(v *Version) { v.Log = nil }, false},
		"one has another row":     {func(v *Version) { v.Inserted = stampOf("n2", 5) }, false},
	} {
		s := holding(b, b, a)
		c.change(&s.Versions[1])
		if s.Overwritten(last) != c.restored {
			t.Errorf("%s: restored: %v", name, !c.restored)
		}
	}
}

func TestOverwrittenUpserts(t *testing.T) {
	t.Parallel()
	early, last := stampOf("n2", 11), stampOf("n3", 12)
	for name, c := range map[string]struct {
		change   func(*Version)
		restored bool
	}{
		"it was left out with its INSERT": {func(*Version) {}, true},
		"one has deleted the first row":   {func(v *Version) { v.Reinserted = true }, false},
		"one has given another its key":   {func(v *Version) { v.Moved = true }, false},
		"one has had the row for long":    {func(v *Version) { v.Inserted = keyset.Stamp{} }, false},
		"a slow clock followed":           {func(v *Version) { v.Log = &RowLog{Order: []Precedence{{Earlier: last, Later: early}}} }, false},
	} {
		s := holding(early, early, early)
		for i, node := range s.Names {
			s.Versions[i].Inserted, s.Versions[i].Log = stampOf(node, int64(2+i)), nil
		}
		c.change(&s.Versions[1])
		if s.Overwritten(last) != c.restored {
			t.Errorf("%s: restored: %v", name, !c.restored)
		}
	}
}

// The histories of the nodes move independently, so that only some may still have the INSERT.
func TestOverwrittenWritesOfAnOldRow(t *testing.T) {
	t.Parallel()
	inserted, a, b, last := stampOf("n1", 5), stampOf("n1", 10), stampOf("n2", 11), stampOf("n3", 12)
	for name, c := range map[string]struct {
		change   func(*Version)
		restored bool
	}{
		"its log begins after the INSERT":  {func(*Version) {}, true},
		"its log would have the INSERT":    {func(v *Version) { v.LogSince = 5 }, false},
		"its log has another INSERT":       {func(v *Version) { v.Inserted, v.Reinserted = stampOf("n2", 7), true }, false},
		"its log lacks the author's write": {func(v *Version) { v.Log.Writers = []string{"n1", "n2"} }, false},
	} {
		for short := range 3 {
			s := holding(b, b, a)
			for i := range s.Versions {
				s.Versions[i].Inserted = inserted
			}
			s.Versions[short].Inserted, s.Versions[short].LogSince = keyset.Stamp{}, 6
			c.change(&s.Versions[short])
			if s.Overwritten(last) != c.restored {
				t.Errorf("%s, %s: restored: %v", s.Names[short], name, !c.restored)
			}
		}
	}
}
