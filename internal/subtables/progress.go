package subtables

import (
	"time"

	"healer/topology"
)

// CopyProgress distinguishes initial copies that are slow from those that are stuck. It reads no clock and queries no server.
type CopyProgress struct {
	tables map[topology.TableName]*copyTrack
	// failures is the latest value of Copies.Failures, and failed is when it last increased.
	failures int64
	failed   time.Time
}

type copyTrack struct {
	last Copy
	// moved is when the copy last made progress, or was last seen waiting for a worker while other copies made progress.
	moved time.Time
	// failures is the value of Copies.Failures when this copy was first seen. furthest is the most bytes that any earlier worker
	// for this table was seen to have copied.
	failures, furthest int64
}

// Take records the state of the copies at the given time. It returns the tables that have made no progress for the duration
// patience, and whether any copy of the subscription has failed since one of those tables was first seen.
func (p *CopyProgress) Take(now Copies, at time.Time, patience time.Duration) (stuck []topology.TableName, failing bool) {
	if p.tables != nil && now.Failures > p.failures {
		p.failed = at
	}
	busy, tracks := len(now.Tables) < len(p.tables), map[topology.TableName]*copyTrack{}
	for _, c := range now.Tables {
		tracks[c.Table] = p.tables[c.Table]
		if tracks[c.Table] == nil {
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

// advances reports whether the copy's worker has made progress since the previous call. After two failures, copied bytes count as
// progress only once the worker has got further than the earlier workers.
func (t *copyTrack) advances(now Copy, failures int64) bool {
	was := t.last
	t.last = now
	if now.PID != was.PID {
		t.furthest = max(t.furthest, was.Bytes)
		return false
	}
	return now.Caught > was.Caught || now.Bytes > was.Bytes && (failures-t.failures < 2 || now.Bytes > t.furthest)
}
