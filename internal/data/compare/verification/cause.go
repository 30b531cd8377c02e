package verification

import (
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
)

// The likely causes of a difference.
const (
	// NotSent: the row was written under a replication origin that is no node's, so the mesh does not
	// send it.
	NotSent = "not_sent"
	// Conflict: nodes wrote the row at the same time, and applied the writes in different orders.
	Conflict = "conflict"
	// UpdateMissing: an UPDATE reached nodes that lacked the row, which skip it.
	UpdateMissing = "update_missing"
)

// cause returns the likely cause of a difference: what the log of the last writer shows, or the
// versions themselves; empty if neither does.
func cause(how bykey.Wrote, versions []bykey.RowVersion) string {
	switch {
	case how.Unsent || slices.ContainsFunc(versions, func(v bykey.RowVersion) bool { return nobodys(v, versions) }):
		return NotSent
	case how.Crossed || slices.ContainsFunc(versions, func(v bykey.RowVersion) bool { return overtaken(v, versions) }):
		return Conflict
	case how.Updated && slices.ContainsFunc(versions, func(v bykey.RowVersion) bool { return !v.Present }):
		return UpdateMissing
	}
	return ""
}

// nobodys reports whether a version was written under an unknown origin, and not received: then others
// would have it with the same time.
func nobodys(v bykey.RowVersion, versions []bykey.RowVersion) bool {
	return v.Present && v.Author == "" && !v.At.IsZero() &&
		!slices.ContainsFunc(versions, func(o bykey.RowVersion) bool { return o.Node != v.Node && o.At.Equal(v.At) })
}

// overtaken reports whether a node has an older write of another one, although it has made a later one
// itself, which a third or the other has.
func overtaken(v bykey.RowVersion, versions []bykey.RowVersion) bool {
	return v.Present && v.Author != "" && v.Author != v.Node && slices.ContainsFunc(versions, func(o bykey.RowVersion) bool {
		return o.Present && o.Author == v.Node && o.At.After(v.At)
	})
}

// undecided is the reason for which a row is not repaired, if there is no evidence. Agents that do not repair
// do not look for any.
func undecided(repairs bool, why conflict.Reason) string {
	if !repairs || !why.Undecided() {
		return ""
	}
	return string(why)
}
