package spock

import (
	"fmt"
	"regexp"
	"strings"

	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// The message types of spock.queue (include/spock_queue.h). TRUNCATE is not among them:
// it is a message in the log.
const (
	queuedSQL       = "Q"
	queuedDDL       = "D"
	queuedTableSync = "A"
	queuedSequence  = "S"
)

// defining matches a single statement that changes definitions and removes at most
// columns that the source does not have either, after the search path with which it was
// run (spock_auto_replicate_ddl in src/spock_functions.c).
var defining = regexp.MustCompile(`(?is)^\s*(SET\s+search_path\s+TO\s[^;]*;)?\s*` +
	`(ALTER\s+(TABLE|TYPE|SEQUENCE)|CREATE\s+(UNIQUE\s+)?INDEX|CREATE\s+(TYPE|SEQUENCE)|DROP\s+INDEX|COMMENT\s+ON)\s[^;]*;?\s*$`)

// defines reports whether the SQL is such a statement and may run in a transaction. In
// doubt it returns false.
func defines(sql string) bool {
	return defining.MatchString(sql) && !strings.Contains(strings.ToUpper(sql), "CONCURRENTLY")
}

// Queue is spock.queue. A subscriber stores the rows that it gets and executes them
// (handle_insert in src/spock_apply.c), so they are in the source's log.
func (Dialect) Queue() topology.TableName { return topology.TableName{Schema: "spock", Name: "queue"} }

// Command handles a row of spock.queue. The source has already executed it, under the
// origin of the node that queued it: the resulting rows are in the source's log and are
// replayed from there. The value of a sequence is in no decoded log, so it is set. DDL
// begins with its search path.
func (Dialect) Command(row map[string]string, sets []string) engine.Command {
	if !engine.Concerns(row["replication_sets"], sets) {
		return engine.Command{}
	}
	switch kind := row["message_type"]; kind {
	case queuedSequence:
		return engine.SetSequence(row["message"])
	case queuedSQL, queuedDDL:
		sql := engine.StatementOf(row["message"])
		script := sql
		if kind == queuedDDL {
			script = automatic(sql)
		}
		return engine.Command{
			Script: script, Role: row["role"], Queues: kind == queuedDDL,
			Stop: fmt.Sprintf("it runs, as role %s: %s", row["role"], sql),
			By:   "run that statement with spock.enable_ddl_replication off, but leave out any INSERT, UPDATE or DELETE in it, because the recovery replays those",
			Paste: "SET spock.enable_ddl_replication = off; SET ROLE " + postgres.Ident(row["role"]) + "; " +
				strings.TrimRight(sql, "; \n\t") + "; RESET ROLE",
			Defines: defines(sql),
		}
	case queuedTableSync:
		return engine.Command{
			Stop: "it resynchronizes a table: " + row["message"],
			By:   "copy the table from another surviving node",
		}
	default:
		return engine.UnknownMessage(kind, row["message"])
	}
}

// automatic runs DDL with automatic replication on, because only then does Spock put its tables into replication sets
// (add_ddl_to_repset in src/spock_executor.c). Spock queues the statement too, but sends nothing that was written under
// a replication origin. The line break ends a comment.
func automatic(sql string) string {
	return "SET LOCAL spock.enable_ddl_replication = on; SET LOCAL spock.allow_ddl_from_functions = on; " +
		sql + "\n; SET LOCAL spock.enable_ddl_replication = off"
}
