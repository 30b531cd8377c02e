package bykey

import (
	"slices"

	"healer/internal/sql/keyset"
	"healer/topology"
)

// Replaced is a version of a row that a repair replaces by another one.
type Replaced struct {
	Table topology.TableName
	Key   keyset.Key
	// Lost is the version that is replaced, and Kept the one that wins.
	Lost, Kept RowVersion
	// Columns has the names of the compared columns, Values their texts, nil for NULL.
	Columns []string
	Values  [][]byte
}

// Keeper gets the contents of versions before they are replaced.
type Keeper struct {
	// Wants selects the versions to keep. A version that several nodes have is passed to Keep only once.
	Wants func(lost, kept RowVersion) bool
	// Keep receives the selected versions. If it returns an error, nothing is replaced.
	Keep func([]Replaced) error
}

// wants reports whether the Keeper is to get the version on the losing replica at.
func (k *Keeper) wants(m *Decision, at int) bool {
	if m.Winner < 0 {
		return false
	}
	first := slices.IndexFunc(m.Losers, func(i int) bool {
		return m.Versions[i].Digest == m.Versions[at].Digest && k.Wants(m.reading(i), m.reading(m.Winner))
	})
	return first >= 0 && m.Losers[first] == at
}
