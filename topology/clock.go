package topology

import "time"

// ClockReading is a reading of a server's clock, the one that its commit timestamps come from.
type ClockReading struct {
	Time time.Time
	// Sent and Received are the times of the query and its reply on the caller's clock. The server read its own in between.
	Sent, Received time.Time
}
