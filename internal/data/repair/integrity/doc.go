// Package integrity has the checks for every write that Healer makes by its own decision. They are needed because Healer
// writes with session_replication_role = replica, like an apply worker, so PostgreSQL checks no foreign keys; and because it
// finds rows through an index, which may be corrupt.
//
// A Guard checks the foreign keys of a table the way PostgreSQL's own triggers do: after the write, in the same transaction
// and with a new snapshot. A referenced parent row is locked FOR KEY SHARE. A parent row that is deleted is locked by the
// write itself, which therefore waits for every transaction that is adding a child. Nothing cascades.
//
// ConfirmMissing prevents a row that a corrupt index hides from being treated as missing.
//
// Apply workers do not check foreign keys or deferrable constraints either. A Constraint finds the rows that they have left in
// violation.
package integrity
