// Package journal connects the SQL of package installed to the mesh, and reads its records.
//
// Event triggers insert each DDL command into the table healer_ddl.journal and delete it again, so the record exists
// only in the WAL of its transaction. The table is published like any other. On the other nodes, a trigger on the table
// runs the command, inside the apply worker or whichever session applies the transaction instead.
package journal
