package rescue

import (
	"healer/rescue/internal/decide"
	"healer/rescue/internal/evidence"
	"healer/rescue/internal/touch"
)

// Fork is what is known about a table with two histories: that of a node which was promoted or restored, and that of
// the others.
type Fork = decide.Fork

// KeptSide is the reason with which the rows are saved that the choice of a side has changed.
const KeptSide = decide.KeptSide

// Side is one of the two histories.
type Side = decide.Side

// The sides.
const (
	Returned  = decide.Returned
	Survivors = decide.Survivors
)

// Ledger knows which transactions each side has had.
type Ledger = decide.Ledger

// Changes says what has become of a row since a fork.
type Changes = decide.Changes

// Tail has the rows that some transactions of a log have written or deleted.
type Tail = evidence.Tail

// TailTable has the changes of one table.
type TailTable = evidence.TailTable

// TailChange is a write or a deletion.
type TailChange = evidence.TailChange

// KeyWithID is the reverse of Key.ID.
func KeyWithID(id string) Key { return touch.DecodeKey(id) }
