package topology

import "time"

// ClockReading is the time on a server, from which it takes its commit timestamps.
type ClockReading struct {
	Time time.Time
	// Sent and Received are by the reader's clock: the server's was read at some moment between them.
	Sent, Received time.Time
}
