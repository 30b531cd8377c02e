package conflict

import "slices"

// SharedNumber says that two nodes have each given the same number from a sequence to a new row. These are different rows, so
// neither may replace the other. The zero value means that there is no evidence of this.
type SharedNumber struct {
	Sequence string
	Nodes    [2]string
}

// Error names the sequence.
func (n SharedNumber) Error() string {
	return n.Nodes[0] + " and " + n.Nodes[1] + " have each inserted a row with this value from sequence " + n.Sequence
}

// insertEvidence says how certain it is that a node inserted its version of a row itself.
type insertEvidence uint8

const (
	// received: another node inserted it, or may have.
	received insertEvidence = iota
	// undated: the number came from the node's sequence, and nothing shows who wrote the row or when.
	undated
	// unlogged: the number came from the node's sequence, and the node wrote the row last, before the start of its retained WAL.
	unlogged
	// logged: the node's WAL contains its own INSERT.
	logged
)

// SharedNumber looks for two versions that are really different rows with the same number.
func (s Situation) SharedNumber() (SharedNumber, bool) {
	var found []SharedNumber
	if !Equal(s.Versions) {
		found = s.upsertedNumbers()
	}
	for i, a := range s.Versions {
		for j, b := range s.Versions {
			if sequence := max(a.Sequence, b.Sequence); sequence != "" && s.insertedApart(i, j) {
				found = append(found, sharedBy(sequence, s.Names[i], s.Names[j]))
			}
		}
	}
	if len(found) == 0 {
		return SharedNumber{}, false
	}
	return slices.MinFunc(found, func(a, b SharedNumber) int { return slices.Compare(a.Nodes[:], b.Nodes[:]) }), true
}

func sharedBy(sequence, a, b string) SharedNumber {
	return SharedNumber{sequence, [2]string{min(a, b), max(a, b)}}
}

// insertedApart reports whether node i inserted its row without knowing of the row on node j.
func (s Situation) insertedApart(i, j int) bool {
	a, b := s.Versions[i], s.Versions[j]
	if !a.Present || !b.Present || !a.differs(b) || a.writtenBy(s.Names[j]) || b.writtenBy(s.Names[i]) {
		return false
	}
	switch own, other := s.insertEvidence(i), s.insertEvidence(j); own {
	case received:
		return false
	case logged: // had the other node received that INSERT, its WAL would show it
		return other != received || a.Sequence != "" && b.Inserted.At == 0 && !b.Loaded && b.walSince(a.Inserted.At)
	default: // a returned node's sequences were advanced past all numbers, so with diverged histories they prove nothing
		return own == other && s.Fork == nil
	}
}

func (s Situation) insertEvidence(i int) insertEvidence {
	switch v := s.Versions[i]; {
	case v.Inserted.At != 0 && v.Inserted.Author == s.Names[i] && !v.Moved && !v.Reinserted:
		return logged
	case v.Inserted.At != 0, !v.InSeries:
		return received
	case !v.Dated() && len(where(s.Versions, func(o Version) bool { return !o.differs(v) })) == 1: // else it is a copy
		return undated
	case v.Dated() && v.Stamp.Author == s.Names[i] && !v.walSince(v.Stamp.At):
		return unlogged
	default:
		return received
	}
}

// deletedOwnRow reports whether the row that node i deleted, or gave another key, was one that it had inserted itself, while a
// different row with the same number exists that the node never received.
func (s Situation) deletedOwnRow(i int) bool {
	gone := s.Versions[i]
	if gone.Absence != Logged || gone.Inserted.Author != s.Names[i] || gone.Moved || gone.Reinserted {
		return false
	}
	return slices.ContainsFunc(s.Versions, func(v Version) bool {
		by := v.Inserted.Author
		return v.Present && v.Sequence != "" && by != "" && by != s.Names[i] && !v.Moved && !v.Reinserted && !gone.writtenBy(by)
	})
}

// writtenBy reports whether that node is known to have written the row at some time.
func (v Version) writtenBy(node string) bool {
	return v.Write().Author == node || v.Log != nil && slices.Contains(v.Log.Writers, node)
}

// RenumberOn returns the advice for keeping both rows while the INSERT of one is still blocked. That INSERT is then skipped,
// and the row arrives with its new number.
func RenumberOn(node string) string {
	return "to keep both rows, give each node its own numbers from the sequence, then give the row on " + node +
		" a new one with UPDATE ... SET COLUMN = DEFAULT; see docs/operating/sequences.md#rows-with-one-number"
}

// Renumber is the advice for keeping all rows while replication is running. The UPDATE must not be replicated, because it
// would hit the other nodes' rows with that number. And every node must renumber its row, because a row that kept the number
// would count as deleted.
const Renumber = "to keep all rows, before a client changes one: healer pause; give each node its own numbers (healer doctor prints the SQL); " +
	"on EVERY node that has inserted one of these rows, give it a new number in a session that is not replicated: " +
	"SELECT pg_replication_origin_create('renumber'); SELECT pg_replication_origin_session_setup('renumber'); UPDATE ... SET COLUMN = DEFAULT WHERE ...; " +
	"then repair, refresh or readmit again, and healer resume. If they are versions of one row after all, use healer verify --repair --source NODE --tables TABLE --dry-run"
