// Package verification compares, all the time, the rows that a node writes with what the other nodes
// have of them. So it finds rows that drift apart for any reason, such as conflicts that two nodes
// have decided differently, or changes that were kept from being replicated.
//
// It promises that
//
//   - what it costs depends on what is written, not on the size of the tables;
//   - a difference is reported only if the same versions differed before and after a barrier, or two
//     if a row is missing;
//   - it writes no row unless it is to repair, and keeps no WAL for long: if more is written than it may
//     compare, it forgets rows, and says so;
//   - rows that several nodes write go first, and no row, table or link holds up all of them;
//   - it continues where it was after a restart of the agent or the server.
//
// Where it is not known which rows were written, Whole compares the table. Tables without a key, with row
// filters or with operations that are not replicated are left to the comparisons of all tables.
package verification
