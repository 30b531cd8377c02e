package conflict

import "slices"

// afterDeposal is the rule that a deposed primary's rows lose. Clients have gone on with its successor, so all nodes get the
// version that a node of the successors' history has, or lose the row if that node has none. Timestamps and the conflict policy do
// not count. Only an operator's choice of a side overrides it.
//
// Callers only say where that history is: a rejoin names a node in Situation.Successor, and a readmission marks its Fork as
// Deposed.
func (s Situation) afterDeposal() (d Verdict, found bool) {
	at := slices.Index(s.Names, s.Successor)
	found = at >= 0
	if !found && s.Fork.overruled() {
		_, at, found = s.sides()
	}
	if !found {
		return d, false
	}
	return s.chosen(at, ByPrimary), true
}

// overruled reports whether all changes that only the returned node has are to be discarded. f may be nil.
func (f *Fork) overruled() bool { return f != nil && f.Return == Deposed && f.Merged.IsZero() }
