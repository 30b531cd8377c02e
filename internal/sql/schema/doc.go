// Package schema reads how tables are defined: columns, keys, unique indexes, constraints and partitions. It also
// quotes names and spells keys, so that every reader of a table agrees on both.
package schema
