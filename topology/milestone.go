package topology

import "time"

// Milestone ties a server's log to its clock: whatever it commits after At lies after LSN.
type Milestone struct {
	LSN LSN
	At  time.Time
}
