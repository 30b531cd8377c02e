package subtables

import (
	"time"

	"healer/topology"
)

// CopyProgress tells copies that take long from those that get nowhere. It reads no clock and no server.
type CopyProgress struct {
	tables map[topology.TableName]*copyTrack
	// failures is the last count, which rose at failed.
	failures int64
	failed   time.Time
}

type copyTrack struct {
	last Copy
	// moved is when it last got on, or had to wait for others that did.
	moved time.Time
	// failures is the count when it was first seen, and furthest the most bytes that an earlier worker was seen with.
	failures, furthest int64
}

// Take takes a reading. It returns the tables that have not got on for patience, and whether a copy has failed meanwhile.
func (p *CopyProgress) Take(now Copies, at time.Time, patience time.Duration) (stuck []topology.TableName, failing bool) {
	if p.tables != nil && now.Failures > p.failures {
		p.failed = at
	}
	busy, tracks := len(now.Tables) < len(p.tables), map[topology.TableName]*copyTrack{}
	for _, c := range now.Tables {
		if tracks[c.Table] = p.tables[c.Table]; tracks[c.Table] == nil {
			tracks[c.Table] = &copyTrack{last: c, moved: at, failures: now.Failures}
		}
		if t := tracks[c.Table]; t.advances(c, now.Failures) {
			t.moved, busy = at, true
		}
	}
	p.tables, p.failures = tracks, now.Failures
	for _, c := range now.Tables {
		t := tracks[c.Table]
		if c.PID == 0 && busy && at.Sub(p.failed) >= patience { // it waits for a worker
			t.moved = at
		}
		if at.Sub(t.moved) >= patience {
			stuck, failing = append(stuck, c.Table), failing || p.failures > t.failures
		}
	}
	return stuck, failing
}

// advances reports whether its worker has got on. After two failures it has to get further than those before it.
func (t *copyTrack) advances(now Copy, failures int64) bool {
	was := t.last
	if t.last = now; now.PID != was.PID {
		t.furthest = max(t.furthest, was.Bytes)
		return false
	}
	return now.Caught > was.Caught || now.Bytes > was.Bytes && (failures-t.failures < 2 || now.Bytes > t.furthest)
}
