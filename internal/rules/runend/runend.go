// Package runend describes how a run of a plan ends if it has no result to publish.
package runend

import "errors"

// Kind is the kind of event that closes such a run.
const Kind = "recovery.ended"

// Ended is the data of recovery.ended.
type Ended struct {
	Plan string `json:"plan"`
	Node string `json:"node"`
	Run  string `json:"run"`
	// State is done, yielded (another agent does the rest) or cancelled (the agent stops, or the plan is out of date).
	State      string `json:"state"`
	DurationMS int64  `json:"duration_ms"`
}

// ErrAlready is what a step returns if it finds that another run has done its work. That is for steps which can tell
// only once they hold their lock.
var ErrAlready = errors.New("another run has done this already")
