// Package remedy adapts the SQL that Healer prints for operators to the engine that replicates between the nodes.
package remedy

import (
	"regexp"
	"strings"
)

// Unreplicated keeps Spock from replicating the DDL of a session.
const Unreplicated = "SET spock.enable_ddl_replication = off;"

// EngineSQL selects the engine to pass to Local, as JSON, for callers that have not observed the node.
const EngineSQL = `SELECT to_jsonb(coalesce((SELECT extname FROM pg_extension WHERE extname = 'spock'), ''))`

// firstDDL matches a line up to the first statement that Spock would replicate. ALTER SYSTEM is not among them, and
// could not share a query with another statement.
var firstDDL = regexp.MustCompile(`(?m)^(|.*?[:;] )((?:CREATE|DROP|GRANT|REVOKE|` +
	`ALTER (?:TABLE|SEQUENCE|INDEX|TYPE|FUNCTION|SCHEMA|ROLE|PUBLICATION|COLLATION|EXTENSION)) )`)

// Local makes the DDL in a remedy act only on the node where it is run. If Spock replicated it, it would stop the links
// to the nodes that do not need it, or give them this node's share of a sequence. Each line may be for another node.
func Local(engine, text string) string {
	if engine != "spock" || strings.Contains(text, Unreplicated) {
		return text
	}
	return firstDDL.ReplaceAllString(text, "${1}"+Unreplicated+" ${2}")
}
