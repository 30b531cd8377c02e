package topology

import "strings"

// BacklogRows is a prefix of Owed.Rows. It says that an LSN follows instead of a list of rows. Older releases do not know the
// prefix and compare all rows.
const BacklogRows = "@"

// DelayedRows is the prefix that replaces BacklogRows when both nodes are up and the link between them is lagging.
const DelayedRows = "~"

// The marks (records on the servers) that are made at the end of a primary's term are backlog marks too, with further fields
// after a comma. deposedRows is the prefix for a primary that was lost and replaced, unorderedRows for a node that had not
// applied all of its term.
const (
	deposedRows   = "!"
	unorderedRows = "^"
)

// Backlog reports whether this is a backlog mark, which records only that Node was down or lagging. from is the
// LSN up to which Node had confirmed the WAL of the node that holds the mark, or 0 if unknown. The rows to
// compare are found by decoding that WAL from there.
func (o Owed) Backlog() (from LSN, ok bool) {
	if o.Rows == "" || !strings.Contains(BacklogRows+DelayedRows+deposedRows+unorderedRows, o.Rows[:1]) {
		return 0, false
	}
	text, _, _ := strings.Cut(o.Rows[1:], ",")
	from, err := ParseLSN(text)
	return from, err == nil
}

// Delayed reports whether the mark was made because a link was lagging, rather than because a node was down.
func (o Owed) Delayed() bool {
	return strings.HasPrefix(o.Rows, DelayedRows) || strings.HasPrefix(o.Rows, unorderedRows)
}
