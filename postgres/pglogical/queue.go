package pglogical

import (
	"fmt"

	"healer/postgres/engine"
)

// The message types of pglogical.queue (pglogical_queue.h).
const (
	queuedSQL       = "Q"
	queuedTruncate  = "T"
	queuedTableSync = "A"
	queuedSequence  = "S"
)

// Command handles a row of pglogical.queue. The source has already executed it, under the
// origin of the node that queued it: the resulting rows, and a TRUNCATE, are in the
// source's log and are replayed from there. The value of a sequence is in no decoded log,
// so it is set. DDL was first run with an empty search path (pglogical_replicate_ddl_command).
func (Dialect) Command(row map[string]string, sets []string) engine.Command {
	if !engine.Concerns(row["replication_sets"], sets) {
		return engine.Command{}
	}
	switch kind := row["message_type"]; kind {
	case queuedTruncate:
		return engine.Command{}
	case queuedSequence:
		return engine.SetSequence(row["message"])
	case queuedSQL:
		sql := engine.StatementOf(row["message"])
		return engine.Command{
			Script: "SET search_path = ''; " + sql, Role: row["role"],
			Stop: fmt.Sprintf("it runs, as role %s: %s", row["role"], sql),
			By:   "run that statement, but leave out any INSERT, UPDATE or DELETE in it, because the recovery replays those",
		}
	case queuedTableSync:
		return engine.Command{
			Stop: "it resynchronizes a table: " + row["message"],
			By:   "copy the table from another surviving node, then remove it from the subscription and add it again",
		}
	default:
		return engine.UnknownMessage(kind, row["message"])
	}
}
