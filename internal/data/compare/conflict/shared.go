package conflict

import "slices"

// SharedNumber says that two nodes have each given one number of a sequence to a row. These are different rows: neither
// may replace the other. It is zero if nothing shows that.
type SharedNumber struct {
	Sequence string
	Nodes    [2]string
}

// Error names the sequence.
func (n SharedNumber) Error() string {
	return n.Nodes[0] + " and " + n.Nodes[1] + " have each inserted a row with this number of sequence " + n.Sequence
}

// birth is how well it is known that a node has inserted its version of a row itself.
type birth uint8

const (
	// received: another node has inserted it, or may as well have.
	received birth = iota
	// undated: the node's sequence has given the number, and nothing shows who wrote the row, or when.
	undated
	// unlogged: the node's sequence has given the number, and the node wrote the row last, before its log begins.
	unlogged
	// logged: the node's log has its own INSERT.
	logged
)

// SharedNumber finds two versions that are different rows.
func (s Situation) SharedNumber() (SharedNumber, bool) {
	var found []SharedNumber
	for i, a := range s.Versions {
		for j, b := range s.Versions {
			if sequence := max(a.Sequence, b.Sequence); sequence != "" && s.insertedApart(i, j) {
				found = append(found, SharedNumber{sequence, [2]string{min(s.Names[i], s.Names[j]), max(s.Names[i], s.Names[j])}})
			}
		}
	}
	if len(found) == 0 {
		return SharedNumber{}, false
	}
	return slices.MinFunc(found, func(a, b SharedNumber) int { return slices.Compare(a.Nodes[:], b.Nodes[:]) }), true
}

// insertedApart reports whether one node has inserted its row without knowing of the other's.
func (s Situation) insertedApart(i, j int) bool {
	a, b := s.Versions[i], s.Versions[j]
	if !a.Present || !b.Present || !a.differs(b) || a.writtenBy(s.Names[j]) || b.writtenBy(s.Names[i]) {
		return false
	}
	switch own, other := s.birth(i), s.birth(j); own {
	case received:
		return false
	case logged: // if the other node had got that INSERT, its log would have it
		return other != received || a.Sequence != "" && b.Inserted.At == 0 && !b.Loaded && b.logs(a.Inserted.At)
	default: // a returned node has had its sequences advanced past all numbers, so there they show nothing
		return own == other && s.Fork == nil
	}
}

func (s Situation) birth(i int) birth {
	switch v := s.Versions[i]; {
	case v.Inserted.At != 0 && v.Inserted.Author == s.Names[i] && !v.Moved && !v.Reinserted:
		return logged
	case v.Inserted.At != 0, !v.InSeries:
		return received
	case !v.Dated() && len(where(s.Versions, func(o Version) bool { return !o.differs(v) })) == 1: // else it is a copy
		return undated
	case v.Dated() && v.Stamp.Author == s.Names[i] && !v.logs(v.Stamp.At):
		return unlogged
	default:
		return received
	}
}

// deletedOwnRow reports whether a node's deletion, or change of the key, was that of a row which it had inserted itself,
// while another one with the same number exists that it has never had.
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

// writtenBy reports whether the row has had a write of that node.
func (v Version) writtenBy(node string) bool {
	return v.Write().Author == node || v.Log != nil && slices.Contains(v.Log.Writers, node)
}

// RenumberOn is the remedy that keeps both rows while the INSERT of one still waits: it is then left out, and the row
// arrives under its new number.
func RenumberOn(node string) string {
	return "to keep both rows, give each node its own numbers (docs/sequences.md#rows-with-one-number), then give the row on " + node +
		" a new one: UPDATE ... SET COLUMN = DEFAULT"
}

// Renumber is the remedy that keeps all rows if replication runs. An UPDATE that was sent would hit the other nodes' rows
// with that number, and a row that kept it would count as deleted.
const Renumber = "to keep all rows, before a client changes one: healer pause; give each node its own numbers (healer doctor prints the SQL); " +
	"on EVERY node that has inserted one of these rows, give it a new number in a session that is not replicated: " +
	"SELECT pg_replication_origin_create('renumber'); SELECT pg_replication_origin_session_setup('renumber'); UPDATE ... SET COLUMN = DEFAULT WHERE ...; " +
	"then repair, refresh or readmit again, and healer resume. If they are versions of one row after all, use healer verify --repair --source NODE --tables TABLE --dry-run"
