package conflict

import (
	"slices"

	"healer/internal/sql/keyset"
)

// Overwritten reports whether a write that no node has any more is nevertheless the row's last write. This can happen with
// three writers, if each node applies one of the earlier writes last, or with two writers that both inserted the row. The WAL
// must show that all nodes mean the same row, and that no write followed this one, as a write from a node with a slow clock
// may have.
func (s Situation) Overwritten(write keyset.Stamp) bool {
	if len(s.upsertedNumbers()) > 0 {
		return false
	}
	doubtful := func(v Version) bool { return !v.known() || !write.After(v.Stamp) || !v.walSince(v.Stamp.At) }
	missed := func(v Version) bool {
		return slices.ContainsFunc(s.Versions, v.missedInsertOf) || v.Log == nil || !slices.Contains(v.Log.Writers, write.Author)
	}
	return !slices.ContainsFunc(s.Versions, doubtful) && len(s.followers(write)) == 0 &&
		(!slices.ContainsFunc(s.Versions, missed) || s.upserted(write))
}

// missedInsertOf reports whether the WAL of v's node lacks the INSERT that the WAL of o's node has. Nodes retain WAL from
// different times, so WAL that starts after the INSERT and has no INSERT of its own does not count as lacking it.
func (v Version) missedInsertOf(o Version) bool {
	return o.Inserted.At != 0 && v.Inserted != o.Inserted && (v.Inserted.At != 0 || v.walSince(o.Inserted.At))
}

// upserted reports whether several nodes inserted the row before this write, and none has deleted it. Link healing has then
// combined the inserts into one row, and may have skipped the write together with its INSERT.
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

// concurrentWithin is the greatest distance, in microseconds, between two writes that count as concurrent.
const concurrentWithin = 60_000_000

// Routine reports whether a verdict only resolves an ordinary conflict, in which the nodes applied the same writes in
// different orders. Every replaced version must have arrived by replication, from another origin than the winner's. In
// addition, either the writes were made at about the same time, or the winner's own origin has overwritten it with the older
// write.
//
// A difference caused by a write that bypassed replication, a skipped transaction or a restore is not routine. Such repairs
// stay subject to the size limit, so that the damage cannot spread to all nodes.
func (s Situation) Routine(d Verdict) bool {
	by := d.By
	switch {
	case by.Author == "" || s.Fork != nil:
		return false
	case d.Reason == ByColumn, d.Reason == ByPolicy && d.Winner == len(s.Versions): // the row exists only in the WAL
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
			overtaken, near = overtaken || s.Names[i] == by.Author, near && max(by.At-v.Stamp.At, v.Stamp.At-by.At) <= concurrentWithin
		}
	}
	return overtaken || near
}
