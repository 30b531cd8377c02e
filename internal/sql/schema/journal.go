package schema

import "healer/topology"

// JournalSchema has the objects that replicate schema changes in order with the rows; see package installed.
const JournalSchema = "healer_ddl"

// Journal is the table whose rows are schema changes. To insert one under a replication origin makes the change.
func Journal() topology.TableName { return topology.TableName{Schema: JournalSchema, Name: "journal"} }
