// Package verification implements continuous comparison. A Verifier follows one node's WAL, and compares each row that the node
// writes with that row on the other nodes. It works in rounds: at an interval, it compares the rows written since the last round.
// It thus finds rows that drift apart for any reason, such as a conflict that two nodes resolved differently, or a change that
// was not replicated.
//
// It guarantees the following:
//   - Its cost depends on how much is written, not on the size of the tables.
//   - It reports a difference only if the same versions differ before and after a barrier (a wait until all nodes have applied
//     each other's commits), or after two if the row is missing somewhere.
//   - It writes no row unless repair is enabled, and does not retain WAL for long. If more is written than it may compare, it
//     forgets rows and reports that.
//   - Rows that several nodes write (contested rows) are compared first, and no single row, table or link blocks the others.
//   - It resumes where it left off after a restart of the agent or the server.
//
// If it is not known which rows of a table were written, the table is "owed" a full comparison, which Whole performs. Tables
// without a key, with row filters, or with operations that are not replicated are covered only by full comparisons.
package verification
