package conflict

import (
	"slices"

	"healer/internal/data/keyset"
)

// Overwritten reports whether a write that no node has any more is the last of the row. That takes three
// writers, of which each node applies one of the earlier ones last, or two that have both inserted the row. The logs must
// show that all nodes mean the same row, and that no write has followed this one, as one may have whose clock is behind.
func (s Situation) Overwritten(write keyset.Stamp) bool {
	doubtful := func(v Version) bool { return !v.known() || !write.After(v.Stamp) || !v.logs(v.Stamp.At) }
	missed := func(v Version) bool {
		return slices.ContainsFunc(s.Versions, v.missedInsertOf) || v.Log == nil || !slices.Contains(v.Log.Writers, write.Author)
	}
	return !slices.ContainsFunc(s.Versions, doubtful) && len(s.followers(write)) == 0 &&
		(!slices.ContainsFunc(s.Versions, missed) || s.upserted(write))
}

// missedInsertOf reports whether the node's log lacks the INSERT that another has. The logs begin at different times, so
// one that has none and begins after it has missed nothing.
func (v Version) missedInsertOf(o Version) bool {
	return o.Inserted.At != 0 && v.Inserted != o.Inserted && (v.Inserted.At != 0 || v.logs(o.Inserted.At))
}

// upserted reports whether several nodes have inserted the row before a write, and none has deleted it. The healing of
// their links has made it one row, and may have left that write out along with its INSERT.
func (s Situation) upserted(write keyset.Stamp) bool {
	several := false
	for _, v := range s.Versions {
		if v.Inserted.At == 0 || v.Inserted.At > write.At || v.Moved || v.Reinserted {
			return false
		}
		several = several || v.Inserted != s.Versions[0].Inserted
	}
	return several
}

// atOnce is how far apart two writes may be, in microseconds, that count as made at the same time.
const atOnce = 60_000_000

// Routine reports whether a verdict only puts writes in order that the nodes have applied in different orders: what it
// replaces has come by replication, from another node than the winner. And the two were written at about the same time,
// or the winner's own node has overwritten it with the older one.
//
// It is not so after a write that bypassed replication, a skipped transaction or a restore: what these leave must not
// spread without a limit.
func (s Situation) Routine(d Verdict) bool {
	by := d.By
	switch {
	case by.Author == "" || s.Fork != nil:
		return false
	case d.Reason == ByColumn, d.Reason == ByPolicy && d.Winner == len(s.Versions): // only the logs had the row
		return !slices.ContainsFunc(s.Versions, func(v Version) bool { return v.Present && !v.known() })
	case d.Reason != ByPolicy && d.Reason != ByDeletion:
		return false
	}
	overtaken, near := false, true
	for _, i := range d.Losers {
		switch v := s.Versions[i]; {
		case !v.Present:
		case !v.known() || v.Stamp.Author == by.Author || v.Stamp.Author == s.Names[i]:
			return false
		default:
			overtaken, near = overtaken || s.Names[i] == by.Author, near && max(by.At-v.Stamp.At, v.Stamp.At-by.At) <= atOnce
		}
	}
	return overtaken || near
}
