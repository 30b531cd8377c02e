// Package keeper makes the recovery slots of one node and moves them forward,
// never past a gap.
//
// It promises that at any instant every foreign transaction which lies before
// a recovery slot's position in this node's log is flushed on the peer the slot
// is kept for; so a copy of the slot decodes whatever that peer may lack. While a
// node cannot be read, slots stay where they are: that costs disk space, never data.
//
// It also keeps the history slot, which trails the present by a Window.
//
// The decisions (History, Decide, Window) are pure; Keeper runs them. It imports only
// topology and planner; the caller supplies the Store.
package keeper
