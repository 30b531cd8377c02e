package history

import (
	"cmp"
	"time"
)

// FaultRecord is one fault of a run with the time in which it was in force.
type FaultRecord struct {
	// Kind is the fault's name in scenarios, such as server_kill.
	Kind string `json:"kind"`
	// Target is what it affected: a node, or two of them as "n1>n2".
	Target string `json:"target"`
	// From is when its injection began, Until when its healing had ended; 0 if it was not
	// healed.
	From  time.Duration `json:"from"`
	Until time.Duration `json:"until,omitempty"`
	Note  string        `json:"note,omitempty"`
	// Made is when its injection had ended.
	Made time.Duration `json:"made,omitempty"`
	// Healing is when its healing began. Its effect ends at some time between that and Until.
	Healing time.Duration `json:"healing,omitempty"`

	// Lost are the nodes whose servers a majority of the agents could not reach because
	// of it: a verdict of failed is right for these.
	Lost []string `json:"lost,omitempty"`
	// Spares is true if these may have continued to work, as with a full disk.
	Spares bool `json:"spares,omitempty"`
	// CostsMajority is true if no majority of the agents could communicate while it
	// lasted: no agent may act then.
	CostsMajority bool `json:"costs_majority,omitempty"`
	// Destroys are the origins for which it may have removed something that a recovery
	// needs, such as a slot: a survivor may remain behind them if a refusal reports that.
	Destroys []string `json:"destroys,omitempty"`
	// Rewinds are the nodes that it reset to an older state, as by a restored backup:
	// they may lack what they had acknowledged.
	Rewinds []string `json:"rewinds,omitempty"`
	// Planted are the rows that it has changed on one node alone: table and key.
	Planted []string `json:"planted,omitempty"`
	// Rewritten is the table whose rows it has given new commit timestamps.
	Rewritten string `json:"rewritten,omitempty"`
	// Skewed are the nodes whose agents had a wrong clock: the times of their events are
	// ignored.
	Skewed []string `json:"skewed,omitempty"`
}

// Over returns when the fault ended; end if it was not healed.
func (f FaultRecord) Over(end time.Duration) time.Duration {
	return cmp.Or(f.Until, end)
}
