package db

import "strings"

// The keys of advisory locks, as SQL expressions. The others are those of topology.RecoveryLock.
const (
	JournalLock = "hashtextextended('healer connects the journal', 0)"
	MemberLock  = "hashtextextended('healer takes this node back', 0)"
	SchemaLock  = "hashtextextended('healer changes the schema', 0)"
)

// DuplicatesLock is passed to topology.RecoveryLock. It cannot be a node's name, which has no spaces.
const DuplicatesLock = "duplicate keys"

// turnSQL locks a catalog that all databases share and that hardly anything else uses. Its mode holds up no reader or
// writer, and unlike an advisory lock no client can hold it. Nor can the administrator of a managed service.
const turnSQL = `IF pg_catalog.has_table_privilege('pg_catalog.pg_shseclabel', 'UPDATE') THEN ` +
	`LOCK pg_catalog.pg_shseclabel IN SHARE UPDATE EXCLUSIVE MODE; END IF`

// InTurn makes a superuser's statement wait for all such statements on its server. GRANT and ALTER ROLE take no lock of
// their own, and of two that change the same object one fails.
func InTurn(statement string) string {
	tag := "$turn$"
	for strings.Contains(statement, tag) {
		tag = "$_" + tag[1:]
	}
	return "DO " + tag + " BEGIN " + turnSQL + ";\n" + statement + ";\nEND " + tag
}
