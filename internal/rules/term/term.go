// Package term defines the marks (records on the servers) that say where a primary's term (its time as the primary) ended, for
// the nodes that are still affected by the change of primary. It is pure.
//
// A new primary creates these marks before it serves. Each is a record of a pending comparison (topology.Owed), so the node that
// it names is compared with the others when it takes part again, which removes the mark. Until then that node is not writable.
package term

import (
	"fmt"
	"strings"

	"healer/topology"
)

// The prefixes of Owed.Rows for the two kinds of marks. topology.Owed.Backlog depends on them too.
const (
	deposedRows = "!"
	behindRows  = "^"
)

// Held is the cause that is recorded for a subscription to a new primary while it is disabled, waiting for the subscriber to
// apply the rest of the previous term.
const Held topology.CauseKind = "earlier_term"

// Holds reports whether Healer has disabled the subscription to a new primary until the subscriber has applied the rest of the
// previous primary's transactions (the cause Held).
func Holds(sub topology.Subscription) bool { return sub.Takeover.Cause == Held }

// Deposed is the mark for a primary that was lost and has a successor. The transactions that it committed after End are its tail:
// clients have continued on the successor without them.
type Deposed struct {
	// From is where the deposed node's backlog begins, in the WAL of the node that stores the mark.
	From topology.LSN
	End  topology.LSN
}

// Rows encodes the mark for Owed.Rows.
func (d Deposed) Rows() string { return fmt.Sprintf("%s%s,%s", deposedRows, d.From, d.End) }

// ParseDeposed decodes a Deposed mark.
func ParseDeposed(o topology.Owed) (d Deposed, ok bool) {
	parts, ok := fields(o, deposedRows, 2)
	if !ok {
		return d, false
	}
	ok = parse(&d.From, parts[0]) && parse(&d.End, parts[1])
	return d, ok
}

// Behind is the mark of a node that had not applied all of one primary's term when the next term began.
type Behind struct {
	// From is an LSN before everything that the node had not applied, in the WAL of the node that stores the mark.
	From topology.LSN
	// Predecessor's term ended at End in its own WAL. Successor's term began after Start in its own WAL.
	Predecessor, Successor string
	End, Start             topology.LSN
}

// Rows encodes the mark for Owed.Rows.
func (b Behind) Rows() string {
	return fmt.Sprintf("%s%s,%s,%s,%s,%s", behindRows, b.From, b.Predecessor, b.End, b.Successor, b.Start)
}

// ParseBehind decodes a Behind mark.
func ParseBehind(o topology.Owed) (b Behind, ok bool) {
	parts, ok := fields(o, behindRows, 5)
	if !ok {
		return b, false
	}
	b.Predecessor, b.Successor = parts[1], parts[3]
	ok = parse(&b.From, parts[0]) && parse(&b.End, parts[2]) && parse(&b.Start, parts[4])
	return b, ok
}

func fields(o topology.Owed, kind string, n int) ([]string, bool) {
	rest, ok := strings.CutPrefix(o.Rows, kind)
	parts := strings.Split(rest, ",")
	return parts, ok && len(parts) == n
}

func parse(into *topology.LSN, text string) bool {
	lsn, err := topology.ParseLSN(text)
	*into = lsn
	return err == nil
}

// WasDeposed reports whether any reachable node has a Deposed mark for this node.
func WasDeposed(obs topology.Observation, node string) bool {
	return marked(obs, node, ParseDeposed)
}

// WasBehind reports whether any reachable node has a Behind mark for this node.
func WasBehind(obs topology.Observation, node string) bool {
	return marked(obs, node, ParseBehind)
}

// Unverified reports whether the node's rows may differ from what the primaries wrote: it was deposed, or may have applied the
// transactions of two successive primaries out of order, and has not been compared since. Such a node is never the source of a
// repair.
func Unverified(obs topology.Observation, node string) bool {
	return WasDeposed(obs, node) || WasBehind(obs, node)
}

func marked[T any](obs topology.Observation, node string, parse func(topology.Owed) (T, bool)) bool {
	for _, n := range obs.Nodes {
		for _, o := range n.OwedTo(node) {
			if _, ok := parse(o); ok {
				return true
			}
		}
	}
	return false
}

// TailsOf returns the prefix of the marks, stored on a deposed primary, that record which of its transactions are left out.
func TailsOf(database, node string) string { return tailMarks + database + ":" + node + ":" }

const tailMarks = "healer:tail:"

// ParseTail returns the node that a TailsOf mark of the database refers to.
func ParseTail(database, name string) (node string, ok bool) {
	rest, ok := strings.CutPrefix(name, tailMarks+database+":")
	node, _, _ = strings.Cut(rest, ":")
	return node, ok && strings.Count(rest, ":") == 3 // more colons mean another database, whose name has this one as a prefix
}

// ReadOnlyMark names the mark which records that Healer set default_transaction_read_only in postgresql.auto.conf.
func ReadOnlyMark(database string) string { return "healer:readonly:" + database + ":" }

// ClosedMark names the mark which records that a server is read-only. It is made only where Healer's role cannot see that.
func ClosedMark(database string) string { return "healer:closed:" + database + ":" }

// QuorumMark names the mark which records that Healer set synchronous_standby_names in postgresql.auto.conf.
func QuorumMark(database string) string { return "healer:quorum:" + database + ":" }
