package apply

import (
	"strconv"
	"strings"

	"healer/internal/data/compare/conflict"
	"healer/internal/sql/db"
)

// Under the policy Stop, a statement reports a conflict by failing with an error message that contains stopMark. The stamp of
// the conflicting row follows it, or absentMark if the row is missing.
const (
	stopMark   = "healer_conflict "
	absentMark = "absent"
)

// Rule renders the SQL conditions under which a change may overwrite the existing row t because there is no conflict. For
// conflicts, see conflicts.go.
type Rule struct {
	resolution conflict.Resolution
	// refereed is set if a Referee must decide about every existing row that an INSERT hits.
	refereed bool
	// LostOrigins are the ids of the target's replication origins for writes by the origin node. TieWinners are those for nodes
	// that win against the origin node when commit timestamps are equal.
	LostOrigins, TieWinners []uint32
}

// truncateCondition renders the condition under which a TRUNCATE deletes the row t. No policy deletes newer rows.
func (r Rule) truncateCondition(n int) string { return r.orStop(r.later(n)) }

// orStop wraps a condition so that, under the policy Stop, the statement fails by an invalid cast where the condition is false.
func (r Rule) orStop(condition string) string {
	if r.resolution != conflict.Stop {
		return condition
	}
	return "CASE WHEN " + condition + " THEN true ELSE (" + db.QuoteLiteral(stopMark) + " || " + db.StampOf("t") + ")::boolean END"
}

// byOrigin renders the condition that the origin node wrote the row t, or that its writer is unknown.
func (r Rule) byOrigin() string {
	writer := db.StoredUnder
	if len(r.LostOrigins) == 0 {
		return writer + " IS NULL"
	}
	return "coalesce(" + writer + " IN (" + db.OidList(r.LostOrigins) + "), true)"
}

// later renders the condition that the change is newer than the row t, by commit timestamp and then by node name. A row without
// a known commit timestamp was written either by this transaction or long ago, and is overwritten; hence the coalesce. In the
// usual case, a row that the origin wrote, the timestamp function is called only once.
func (r Rule) later(n int) string {
	writer, at := db.StoredUnder, db.StoredAt
	ts := "$" + strconv.Itoa(n) + "::timestamptz"
	var b strings.Builder
	b.WriteString("coalesce(")
	if len(r.LostOrigins) > 0 {
		b.WriteString(writer + " IN (" + db.OidList(r.LostOrigins) + ") OR ")
	}
	if len(r.TieWinners) == 0 {
		b.WriteString(at + " <= " + ts)
	} else {
		b.WriteString(at + " < " + ts + " OR (" + at + " = " + ts +
			" AND " + writer + " NOT IN (" + db.OidList(r.TieWinners) + "))")
	}
	b.WriteString(", true)")
	return b.String()
}
