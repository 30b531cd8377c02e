package topology

import "strings"

// BacklogRows begins Owed.Rows where a position follows in place of rows. A version that does not know this
// compares all rows.
const BacklogRows = "@"

// DelayedRows is BacklogRows for a link between live nodes that has fallen behind.
const DelayedRows = "~"

// The marks at the end of a primary's term are those of backlogs too, with more after a comma. The first kind is that
// of a deposed primary, the second that of a node that was behind it.
const (
	deposedRows   = "!"
	unorderedRows = "^"
)

// Backlog reports whether the mark only says that Node was away or behind, and from where on it had not confirmed the log
// of the node with the mark; 0 if that is unknown. The rows to compare are then read from that log.
func (o Owed) Backlog() (from LSN, ok bool) {
	if o.Rows == "" || !strings.Contains(BacklogRows+DelayedRows+deposedRows+unorderedRows, o.Rows[:1]) {
		return 0, false
	}
	text, _, _ := strings.Cut(o.Rows[1:], ",")
	from, err := ParseLSN(text)
	return from, err == nil
}

// Delayed reports whether it is the mark of a link that has fallen behind.
func (o Owed) Delayed() bool {
	return strings.HasPrefix(o.Rows, DelayedRows) || strings.HasPrefix(o.Rows, unorderedRows)
}
