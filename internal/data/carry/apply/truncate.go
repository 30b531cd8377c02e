package apply

import (
	"strings"

	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
)

// A TRUNCATE in the gap reaches the target late, and its clients or other nodes may have written rows since. So it is applied
// as a DELETE of the rows that are not newer (last update wins). The source truncated the whole table and may have lost newer
// rows, so the whole table counts as touched and Verify restores them. No policy lets a TRUNCATE delete newer rows; under the
// policy Stop, they stop the replay.
//
// PostgreSQL refuses a DELETE on a table that publishes deletes and has no replica identity. Such a table is locked and
// truncated instead, provided that it has no newer row.

// truncateStep is one statement of a TRUNCATE.
type truncateStep byte

const (
	// truncateDelete deletes the rows that are not newer.
	truncateDelete truncateStep = iota + 1
	// truncateLock, truncateGuard and truncateAll replace truncateDelete for a table that does not allow DELETE.
	truncateLock
	truncateGuard
	truncateAll
	// truncateRestart resets the sequences of the columns, unless rows remain.
	truncateRestart
)

// Truncate returns the statements that a TRUNCATE of the table needs, in order.
func (b *Table) Truncate(restart bool) []Change {
	steps := []truncateStep{truncateDelete}
	if !b.Tab.HasReplicaIdentity {
		steps = []truncateStep{truncateLock, truncateGuard, truncateAll}
	}
	if restart && len(b.Tab.Sequences) > 0 {
		steps = append(steps, truncateRestart)
	}
	out := make([]Change, len(steps))
	for i, step := range steps {
		out[i] = Change{Kind: wal.MsgTruncate, Table: b, step: step}
	}
	return out
}

// counts reports whether the step is the one that removes the rows. The report counts only that step of a TRUNCATE.
func (s truncateStep) counts() bool { return s == truncateDelete || s == truncateAll }

// truncate renders the SQL of the one statement of a TRUNCATE that the change represents.
func (c *Change) truncate(r Rule) *Statement {
	table := c.Table.Tab.Only()
	switch c.step {
	case truncateLock:
		return &Statement{sql: "LOCK TABLE " + table + " IN ACCESS EXCLUSIVE MODE"}
	case truncateGuard:
		// A cast that cannot succeed fails the statement.
		return &Statement{stamped: true, sql: "SELECT (CASE WHEN n = 0 THEN 'true' ELSE 'cannot replay a TRUNCATE: ' || n || " +
			"' rows are newer than it, and the table has no replica identity by which to delete only the older rows' END)::boolean " +
			"FROM (SELECT count(*) AS n FROM " + table + " AS t WHERE NOT " + r.later(1) + ") AS newer"}
	case truncateAll:
		return &Statement{sql: "TRUNCATE " + table}
	case truncateRestart:
		var b strings.Builder
		for _, seq := range c.Table.Tab.Sequences {
			b.WriteString("ALTER SEQUENCE " + seq + " RESTART; ")
		}
		// Event triggers that also fire for replication may use table names without a
		// schema.
		body := "BEGIN IF NOT EXISTS (SELECT FROM " + table + ") THEN SET LOCAL search_path TO DEFAULT; " +
			b.String() + "SET LOCAL search_path = ''; END IF; END"
		return &Statement{sql: "DO " + db.QuoteLiteral(body)}
	default:
		return &Statement{stamped: true, sql: "DELETE FROM " + table + " AS t WHERE " + r.truncateCondition(1)}
	}
}
