package verification

import (
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
)

// The likely causes of a difference.
const (
	// NotSent: the row was written under a replication origin that belongs to no node, so it was not replicated.
	NotSent = "not_sent"
	// Conflict: nodes wrote the row at the same time, and applied the writes in different orders.
	Conflict = "conflict"
	// UpdateMissing: an UPDATE reached nodes that lacked the row, and they skipped it.
	UpdateMissing = "update_missing"
)

// cause returns the likely cause of a difference, judging by the last writer's WAL and by the versions themselves; empty if
// neither shows one.
func cause(how bykey.Wrote, versions []bykey.RowVersion) string {
	switch {
	case how.Unsent || slices.ContainsFunc(versions, func(v bykey.RowVersion) bool { return writtenOutsideMesh(v, versions) }):
		return NotSent
	case how.Crossed || slices.ContainsFunc(versions, func(v bykey.RowVersion) bool { return overtaken(v, versions) }):
		return Conflict
	case how.Updated && slices.ContainsFunc(versions, func(v bykey.RowVersion) bool { return !v.Present }):
		return UpdateMissing
	}
	return ""
}

// writtenOutsideMesh reports whether a version was written under an unknown replication origin. It cannot have arrived by
// replication, or another node would have the same commit time.
func writtenOutsideMesh(v bykey.RowVersion, versions []bykey.RowVersion) bool {
	return v.Present && v.Author == "" && !v.At.IsZero() &&
		!slices.ContainsFunc(versions, func(o bykey.RowVersion) bool { return o.Node != v.Node && o.At.Equal(v.At) })
}

// overtaken reports whether v's node has an older write from another node, although it made a later write itself that some
// other node has.
func overtaken(v bykey.RowVersion, versions []bykey.RowVersion) bool {
	return v.Present && v.Author != "" && v.Author != v.Node && slices.ContainsFunc(versions, func(o bykey.RowVersion) bool {
		return o.Present && o.Author == v.Node && o.At.After(v.At)
	})
}

// undecided returns the reason why a row cannot be repaired for lack of evidence, or "". Agents that do not repair do not look
// for evidence, and so give no reason.
func undecided(repairs bool, why conflict.Reason) string {
	if !repairs || !why.Undecided() {
		return ""
	}
	return string(why)
}
