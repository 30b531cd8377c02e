package events

import (
	"time"

	"healer/topology"
)

// Findings is the data of finding.raised, finding.noted and finding.cleared.
type Findings struct {
	// Open are all that the node's agent has now. They replace those of its earlier events.
	Open []topology.Finding `json:"open"`
	// At orders the events of one agent.
	At time.Time `json:"at"`
}
