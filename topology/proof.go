package topology

// Proof is what a check has found of a server that was restarted or promoted: whether it has all that
// others have applied of it, and all that it had confirmed to them.
type Proof struct {
	// Of is the life of the server that was checked.
	Of Identity
	// Promoted is set if it is on a new timeline. Then what cannot be shown to be there counts as lost.
	Promoted bool
	// Lacks says to an operator what is lost; empty if nothing is.
	Lacks string
	// Unasked are the nodes that could not be read: the proof says nothing of them.
	Unasked []string
}

// FindingUnproven is the code of the finding that the check of a promoted server is not complete.
const FindingUnproven = "failover_unproven"
