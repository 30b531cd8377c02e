package rescue

import (
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/sql/keyset"
)

// Fork describes a table whose history has diverged between a promoted or restored node and the other nodes.
type Fork = conflict.Fork

// KeptSide is the reason recorded for rows that were replaced because one side's history was chosen.
const KeptSide = conflict.KeptSide

// Side is one of the two histories.
type Side = conflict.Side

// The sides.
const (
	Returned  = conflict.Returned
	Survivors = conflict.Survivors
)

// Ledger records which transactions each side has applied.
type Ledger = conflict.Ledger

// Changes says how a row has changed since a fork.
type Changes = conflict.Changes

// Tail holds the rows that certain transactions in a node's WAL have written or deleted.
type Tail = evidence.Tail

// TailTable has the changes of one table.
type TailTable = evidence.TailTable

// TailChange is a write or a deletion.
type TailChange = evidence.TailChange

// KeyWithID is the reverse of Key.ID.
func KeyWithID(id string) Key { return keyset.DecodeKey(id) }
