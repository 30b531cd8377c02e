// Package integrity has the checks that every write passes which Healer decides on itself. Healer writes with
// session_replication_role = replica, as an apply worker does, so PostgreSQL checks no foreign key; and it finds rows
// by their index, which may be damaged.
//
// A Guard checks the foreign keys of a table the way PostgreSQL's own triggers do: after the write, in its
// transaction and in a new snapshot. A parent that is needed is locked FOR KEY SHARE. A parent that goes is locked by
// the write itself, which therefore waits for every transaction that is adding a child. Nothing cascades.
//
// ConfirmMissing keeps a row that an index hides from being taken for a missing one.
//
// Apply workers check no foreign key either, and no deferrable constraint. A Constraint finds the rows that they have
// left in violation of one.
package integrity
