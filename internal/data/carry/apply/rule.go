package apply

import (
	"strconv"
	"strings"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/server/db"
)

// stopMark begins the error message with which a statement fails under Stop. The stamp of
// the conflicting row follows, or absentMark.
const (
	stopMark   = "healer_conflict "
	absentMark = "absent"
)

// Rule renders the conditions under which F's change replaces the row t without a decision, because
// there is no conflict; for the others see meet.go.
type Rule struct {
	resolution conflict.Resolution
	// refereed is set if a Referee has to rule on each row that an INSERT meets.
	refereed bool
	// LostOrigins are the origins of F's own writes on T, TieWinners those of nodes that
	// win against F when timestamps are equal.
	LostOrigins, TieWinners []uint32
}

// emptied renders the condition for a TRUNCATE to delete the row t. No policy deletes
// later rows.
func (r Rule) emptied(n int) string { return r.orStop(r.later(n)) }

// orStop makes the statement fail under Stop, by an invalid cast, where the condition does not hold.
func (r Rule) orStop(condition string) string {
	if r.resolution != conflict.Stop {
		return condition
	}
	return "CASE WHEN " + condition + " THEN true ELSE (" + db.QuoteLiteral(stopMark) + " || " + db.StampOf("t") + ")::boolean END"
}

// byLostNode renders the condition that F wrote the row t, or that its origin is unknown.
func (r Rule) byLostNode() string {
	writer := db.StoredUnder
	if len(r.LostOrigins) == 0 {
		return writer + " IS NULL"
	}
	return "coalesce(" + writer + " IN (" + db.OidList(r.LostOrigins) + "), true)"
}

// later renders the condition that F's change is later than the row t: by commit
// timestamp, then by node name. A row without a known commit timestamp was written by
// this very transaction or long ago, and is overwritten: hence the coalesce. For a row of
// F's own, the usual case, the function is called only once.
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
