// Package rowsync finds the rows that differ between the nodes of a live mesh, and optionally repairs them. The entry point is
// Run, which takes a group of nodes, a Scope and a Mode. Scan backs the public package compare, whose callers supply their own
// nodes.
//
// Rows whose keys are known are looked up by package bykey, which also decides about and repairs every row that differs. Whole
// tables are hashed, and so are tables of which a large share of the rows is to be compared.
//
// Each server reads a table in physical order and in one snapshot, and returns the number of rows and the sum of their hashes.
// If these differ between the nodes, it reads the table again and returns the same for each bucket of rows. Then only the rows
// in differing buckets are fetched. The table's Method assigns rows to buckets:
//   - buckets: by the hash of the key's text;
//   - multiset: by the hash of the whole row, for tables without a key that all nodes share. The number of copies of each row
//     is then compared.
//
// Apart from collisions of 64-bit hashes, the package guarantees:
//   - No difference is missed. Every row is in one bucket, the same on all nodes however they sort or store it. Hashes are summed
//     rather than combined with XOR, under which equal rows would cancel out. If a server's hash function treats values with
//     different texts as equal, their bytes or texts are hashed instead. A row can be missed only if it moves to another bucket
//     in each of several scans of the table.
//   - Changes that are still being replicated are not reported. Rows that differ are read again after a barrier (a wait until
//     all nodes have applied each other's commits), or after two if the row is missing somewhere. They count only if the same
//     versions still differ. Rows that are written too often for that are reported as "unsettled".
//   - The report names everything that was not compared: tables, buckets, and differences that are not listed.
//   - Memory use and the duration of statements are bounded, whatever the size of a table.
package rowsync
