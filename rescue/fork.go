package rescue

import (
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/keyset"
)

// Fork is what is known about a table with two histories: that of a node which was promoted or restored, and that of
// the others.
type Fork = conflict.Fork

// KeptSide is the reason with which the rows are saved that the choice of a side has changed.
const KeptSide = conflict.KeptSide

// Side is one of the two histories.
type Side = conflict.Side

// The sides.
const (
	Returned  = conflict.Returned
	Survivors = conflict.Survivors
)

// Ledger knows which transactions each side has had.
type Ledger = conflict.Ledger

// Changes says what has become of a row since a fork.
type Changes = conflict.Changes

// Tail has the rows that some transactions of a log have written or deleted.
type Tail = evidence.Tail

// TailTable has the changes of one table.
type TailTable = evidence.TailTable

// TailChange is a write or a deletion.
type TailChange = evidence.TailChange

// KeyWithID is the reverse of Key.ID.
func KeyWithID(id string) Key { return keyset.DecodeKey(id) }
