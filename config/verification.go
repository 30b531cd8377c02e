package config

import "time"

// VerificationMode says when rows are compared while nothing is lost.
type VerificationMode string

// The modes of verification.
const (
	// VerifyOff: only by `healer verify`.
	VerifyOff VerificationMode = "off"
	// VerifyContinuously: what a node writes is compared with the others soon after.
	VerifyContinuously VerificationMode = "continuous"
)

// VerificationRepair says what follows from rows that differ while nothing is lost.
type VerificationRepair string

// The consequences.
const (
	// ReportRows reports them, and leaves them to `healer verify --repair`.
	ReportRows VerificationRepair = "report"
	// RepairRows makes them equal too: the last update wins.
	RepairRows VerificationRepair = "last_update_wins"
)

// Verification compares rows while nothing is lost.
type Verification struct {
	// Mode is off by default.
	Mode VerificationMode
	// Repair is report by default.
	Repair VerificationRepair
	// Interval is the pause between two comparisons; default 10s.
	Interval time.Duration
	// MaxRowsPerSecond limits how many rows each agent compares; 0, the default, sets no limit.
	MaxRowsPerSecond int
	// Every is how often each table is compared whole; 0, the default, never.
	Every time.Duration
	// Window is when that may begin; default at any time.
	Window Window
}

// Window is a part of each day, in the time zone of the agent's host. One that ends before it begins
// reaches over midnight; the zero Window is the whole day.
type Window struct{ From, To time.Duration }

// Open reports whether a time is in the window.
func (w Window) Open(at time.Time) bool {
	if w == (Window{}) {
		return true
	}
	now := time.Duration(at.Hour())*time.Hour + time.Duration(at.Minute())*time.Minute
	if w.From <= w.To {
		return w.From <= now && now < w.To
	}
	return w.From <= now || now < w.To
}
