// Package rowsync finds the rows that are not the same on all nodes of a live mesh, and repairs them
// if asked to. Run is the entry: it takes a group of nodes, a Scope and a Mode. Scan is the released
// comparison of tables, for callers that bring their own nodes.
//
// Rows that are named by their keys are looked up by package bykey, which also judges and repairs
// every row that differs. Whole tables are hashed, and so are those in which the keys are dense.
//
// Each server reads a table in the order of storage and in one snapshot, and returns the number of
// rows and the sum of their hashes. If these differ it reads the table again, and returns the same
// for each bucket of rows. Then only the rows of buckets that differ are read. The table's method
// assigns rows to buckets:
//
//   - buckets: by the hash of the key's text;
//   - multiset: by the hash of the whole row, for tables without a key that all nodes share.
//     Then the number of copies of each row is compared.
//
// Apart from collisions of 64-bit hashes:
//
//   - No difference is missed. Every row is in one bucket, the same on all nodes in whatever
//     order they sort or store it. Hashes are summed, not combined by XOR, in which equal rows
//     cancel each other out. If a server's hash function treats values with different texts as
//     equal, their bytes or texts are hashed. Only a row that moves to another bucket in each of
//     several passes can be missed.
//   - Changes that are still being replicated are no differences. Rows that differ are read
//     again behind a barrier, or two if a row is missing, and count only if the same versions
//     differ again. Rows that are written too often for that are reported as unsettled.
//   - The report names everything that was not compared: tables, buckets, and differences that
//     are not listed.
//   - Memory and the length of statements are limited, whatever the size of a table.
package rowsync
