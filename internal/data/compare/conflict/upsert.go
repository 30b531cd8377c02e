package conflict

import "slices"

// With built-in replication, a node that has applied another's write has the same record, because a second INSERT
// would have stopped the link. Apply workers that upsert may leave either record on any node, so there it only counts
// who has inserted one.

// MayHideRecords reports whether only the whole WAL can tell versions of one record from records with one number.
func (s Situation) MayHideRecords() bool { return s.upsertedSequence() != "" }

func (s Situation) upsertedSequence() (sequence string) {
	for _, v := range s.Versions {
		if v.Upserts {
			sequence = max(sequence, v.Sequence)
		}
	}
	return sequence
}

// upsertedNumbers returns the pairs of nodes that have each inserted a record with the row's number. It finds none
// after a repair, by which an operator has made them one, or if the key has been freed and used again.
func (s Situation) upsertedNumbers() (found []SharedNumber) {
	sequence := s.upsertedSequence()
	replaced := slices.ContainsFunc(s.Versions, func(v Version) bool { return v.Repaired || v.Moved || v.Reinserted })
	if sequence == "" || replaced {
		return nil
	}
	var inserters []string
	for i, v := range s.Versions {
		node := s.inserter(i)
		if !v.Present || node == "" || slices.Contains(inserters, node) {
			continue
		}
		for _, other := range inserters {
			found = append(found, sharedBy(sequence, node, other))
		}
		inserters = append(inserters, node)
	}
	return found
}

// inserter returns the node whose record was the first with this number on node i; empty if nothing suggests one.
func (s Situation) inserter(i int) string {
	v, node := s.Versions[i], s.Names[i]
	if by := v.Inserted.Author; v.Inserted.At != 0 {
		if at := slices.Index(s.Names, by); at >= 0 && s.Versions[at].missedInsertOf(v) {
			return "" // a copy of the table has the provider as its origin
		}
		return by
	}
	// The WAL does not reach back to the INSERT. A returned node's sequences have been advanced, and prove nothing.
	if !v.InSeries || s.Fork != nil {
		return ""
	}
	for j, o := range s.Versions {
		wroteEarlier := o.Write().Author == node && !v.walSince(o.Stamp.At)
		hadAnother := s.insertEvidence(j) == logged && !v.Loaded && v.missedInsertOf(o)
		if wroteEarlier || hadAnother {
			return node
		}
	}
	return ""
}
