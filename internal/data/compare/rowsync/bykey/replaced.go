package bykey

import (
	"slices"

	"healer/internal/data/keyset"
	"healer/topology"
)

// Replaced is a version of a row that a repair replaces by another one.
type Replaced struct {
	Table topology.TableName
	Key   keyset.Key
	// Lost is the version that is replaced, and Kept the one that stands.
	Lost, Kept RowVersion
	// Columns has the names of the compared columns, Values their texts, nil for NULL.
	Columns []string
	Values  [][]byte
}

// Keeper gets the contents of versions before they are replaced.
type Keeper struct {
	// Wants chooses versions. The same one on several nodes is given once.
	Wants func(lost, kept RowVersion) bool
	// Keep gets them. With an error, nothing is replaced.
	Keep func([]Replaced) error
}

// wants reports whether the Keeper is to get the version of one of a ruling's losers.
func (k *Keeper) wants(m *Ruling, at int) bool {
	if m.Winner < 0 {
		return false
	}
	first := slices.IndexFunc(m.Losers, func(i int) bool {
		return m.Versions[i].Digest == m.Versions[at].Digest && k.Wants(m.reading(i), m.reading(m.Winner))
	})
	return first >= 0 && m.Losers[first] == at
}
