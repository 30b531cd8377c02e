package topology

// Proof is the result of checking a restarted or promoted server for lost transactions. It must have all of its own
// transactions that other nodes have applied, and all of theirs that it had confirmed.
type Proof struct {
	// Of is the server instance that was checked.
	Of Identity
	// Promoted is set if the server is on a new timeline. A transaction then counts as lost unless it is shown to be there.
	Promoted bool
	// Lacks describes for an operator what was lost; empty if nothing was.
	Lacks string
	// Unasked are the nodes that could not be read. The check does not cover them.
	Unasked []string
}

// FindingUnproven is the code of the finding that the check of a promoted server is not complete.
const FindingUnproven = "failover_unproven"
