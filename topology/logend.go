package topology

import (
	"fmt"
	"time"
)

// LogEnd is the last known end of a node's flushed WAL (pg_current_wal_flush_lsn).
type LogEnd struct {
	// Identity identifies the server that wrote this WAL.
	Identity Identity `json:"identity"`
	Flushed  LSN      `json:"flushed"`
	// At is when the position was read, by the clock of the agent that holds this value.
	At time.Time `json:"at"`
}

// SameLog reports whether both positions are in the WAL of the same server and timeline. Otherwise they cannot be compared.
func (e LogEnd) SameLog(o LogEnd) bool {
	return e.Identity.SystemID == o.Identity.SystemID && e.Identity.Timeline == o.Identity.Timeline
}

// Unsent describes what a lost node had written that no survivor is known to have received.
type Unsent struct {
	// UnsentBytes is the amount of the lost node's WAL that no survivor is known to have received. It is an upper bound,
	// because not all WAL is replicated.
	UnsentBytes *int64 `json:"unsent_bytes,omitempty"`
	// UnsentUnknown is why UnsentBytes is not known.
	UnsentUnknown string `json:"unsent_unknown,omitempty"`
	// UnsentAsOf is when the end of the lost node's WAL was last read.
	UnsentAsOf time.Time `json:"unsent_as_of,omitzero"`
	// AcknowledgedKept is set if the node used quorum commit and enough of the quorum's members are fenced off
	// from it. Every commit that was acknowledged to a client is then on a survivor, unless that client had set
	// synchronous_commit to local or off.
	AcknowledgedKept bool `json:"acknowledged_kept,omitempty"`
}

// UnsentText describes the unsent WAL of a node for an operator. It is empty if the amount was never computed.
func (u Unsent) UnsentText(node string) string {
	asOf := ""
	if !u.UnsentAsOf.IsZero() {
		asOf = ", as of " + u.UnsentAsOf.UTC().Format("2006-01-02 15:04:05.000Z")
	}
	switch {
	case u.AcknowledgedKept:
		return fmt.Sprintf("every commit that %s has acknowledged is also on another node", node)
	case u.UnsentUnknown != "":
		return fmt.Sprintf("the amount of unsent WAL on %s is not known: %s", node, u.UnsentUnknown)
	case u.UnsentBytes == nil:
		return ""
	case *u.UnsentBytes == 0:
		return fmt.Sprintf("%s had no unsent WAL%s", node, asOf)
	}
	return fmt.Sprintf("%s of unsent WAL are only on %s until it returns%s", SizeText(*u.UnsentBytes), node, asOf)
}
