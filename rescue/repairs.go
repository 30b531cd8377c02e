package rescue

import (
	"healer/rescue/internal/evidence"
	"healer/rescue/internal/gate"
)

// What packages gate and evidence offer.

// Gate is asked before rows are changed by Healer's own decision, and gets the versions that go.
type Gate = gate.Gate

// Intent is a repair of some rows of one table that is about to begin.
type Intent = gate.Intent

// Saved is a version of a row that gives way.
type Saved = gate.Saved

// Fate is what becomes of a saved version.
type Fate = gate.Fate

// The fates.
const (
	Overwritten = gate.Overwritten
	Deleted     = gate.Deleted
	// Discarded is a change of a gap that lost a conflict, and was not applied.
	Discarded = gate.Discarded
)

// Log is a stretch of a node's WAL that ends at the present.
type Log = evidence.Log

// OpenLog opens a node's log at a position, or as early as it can.
type OpenLog = evidence.OpenLog
