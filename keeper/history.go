package keeper

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"healer/topology"
)

// Sample is the state of the node that keeps the slots, as read at one time.
type Sample struct {
	// Identity changes when the server is restarted or replaced. Samples from before and after such a change are not combined.
	Identity topology.Identity
	// Flushed is the node's flushed LSN. It is read before Progress.
	Flushed topology.LSN
	// Progress has, for each provider of this node, the last commit LSN applied here, whether flushed or not. Disabled
	// subscriptions are included, because what they applied earlier is in the WAL.
	Progress map[string]topology.LSN
	// Unknown lists the subscriptions whose provider is unknown. If there are any, Progress does not account
	// for all replicated transactions.
	Unknown []string
	// Proven has, for each other node, the server instance that was last readmitted, rebuilt or checked after a
	// promotion, if known.
	Proven map[string]topology.Identity
	// Slots are the node's slots, if the Store has already read them.
	Slots []topology.Slot
}

// Point relates an LSN in this node's WAL to its replication progress. Every replicated transaction whose commit record precedes
// At came from a node in Progress, and its origin LSN is at most that node's entry.
type Point struct {
	At       topology.LSN
	Progress map[string]topology.LSN
}

// History holds the points of one node, newest last. Its size is bounded: when it is full, every second point of the older half
// is dropped. It is not safe for concurrent use.
//
// Invariants: At increases strictly, and no origin's Progress decreases from one point to the next. So a peer that has
// everything before one point also has everything before the earlier ones.
type History struct {
	limit  int
	prev   *Sample
	floor  map[string]topology.LSN
	proven map[string]topology.Identity
	points []Point
}

// NewHistory returns an empty history of at most limit points, at least 4.
func NewHistory(limit int) *History {
	return &History{limit: max(limit, 4), floor: map[string]topology.LSN{}, proven: map[string]topology.Identity{}}
}

// Observe adds a sample. Each sample after the first yields a point, made of the previous sample's flushed LSN
// and this sample's progress.
//
// Two samples are needed because PostgreSQL writes a commit record to the WAL before it updates the origin's progress in shared
// memory. For a record that was flushed at the previous sample, that update has had a whole interval to happen. So the caller
// must leave an interval between samples.
func (h *History) Observe(now Sample) {
	prev := h.prev
	if prev != nil && (prev.Identity != now.Identity || now.Flushed < prev.Flushed) {
		h.restart(prev.Identity.SystemID != now.Identity.SystemID)
		prev = nil
	}
	h.prev = &now
	h.resetReadmitted(now)
	h.raiseFloor(now.Progress)
	if prev == nil || len(now.Unknown) > 0 {
		return
	}
	if n := len(h.points); n > 0 && h.points[n-1].At >= prev.Flushed {
		return
	}
	h.points = append(h.points, Point{At: prev.Flushed, Progress: maps.Clone(h.floor)})
	h.thin()
}

// Interrupt discards the last sample after a failure to read the node, so that the next sample starts a new
// pair. Existing points stay valid.
func (h *History) Interrupt() { h.prev = nil }

// current reports whether the last attempt to read the node succeeded.
func (h *History) current() bool { return h.prev != nil }

// restart discards the points from before a server restart. The progress required of the peers (floor) is discarded only if the
// server was replaced by another one.
func (h *History) restart(otherServer bool) {
	h.prev, h.points = nil, nil
	if otherServer {
		h.floor = map[string]topology.LSN{}
	}
}

// raiseFloor records the highest progress ever seen for each origin. Progress can decrease or disappear, when a
// subscription is dropped or recreated or the server crashes. Its transactions are still in the WAL then, so
// the peers must still reach the old value.
func (h *History) raiseFloor(progress map[string]topology.LSN) {
	for origin, lsn := range progress {
		h.floor[origin] = max(h.floor[origin], lsn)
	}
}

// resetReadmitted discards the LSNs of a node that was readmitted or rebuilt. All nodes have its rows by then, and its new WAL
// might take years to reach the old LSNs.
func (h *History) resetReadmitted(now Sample) {
	for origin, life := range now.Proven {
		if life.Known() && h.proven[origin] != life && now.Progress[origin] < h.floor[origin] {
			h.floor[origin], h.points = 0, nil
		}
		h.proven[origin] = life
	}
}

func (h *History) thin() {
	if len(h.points) <= h.limit {
		return
	}
	half := len(h.points) / 2
	kept := make([]Point, 0, len(h.points))
	for i, p := range h.points {
		if i >= half || i%2 == 0 {
			kept = append(kept, p)
		}
	}
	h.points = kept
}

// Newest returns the newest LSN in this node's WAL that is known to precede all of origin's transactions after the given
// progress, or false if there is none. A clone may skip everything before that LSN.
func (h *History) Newest(origin string, progress topology.LSN) (topology.LSN, bool) {
	for _, p := range slices.Backward(h.points) {
		if r, ok := p.Progress[origin]; ok && r <= progress {
			return p.At, true
		}
	}
	return 0, false
}

// Covered returns the newest point before which the peer has every transaction, or false if there is none. lacks describes what
// the peer is missing to reach the latest point; it is empty if the peer has reached it.
func (h *History) Covered(peer PeerView) (p Point, ok bool, lacks string) {
	for _, p := range slices.Backward(h.points) {
		missing := lacking(p, peer)
		if missing == "" {
			return p, true, lacks
		}
		lacks = cmp.Or(lacks, missing)
	}
	return Point{}, false, lacks
}

// lacking describes the first origin, in name order, for which the peer may be missing a transaction that precedes the point.
// The peer's own transactions are ignored.
func lacking(p Point, peer PeerView) string {
	for _, origin := range slices.Sorted(maps.Keys(p.Progress)) {
		need := p.Progress[origin]
		if origin == peer.Name || need == 0 {
			continue
		}
		have, ok := peer.Progress[origin]
		if !ok {
			return fmt.Sprintf("%s has no subscription to %s, whose transactions up to %s are in this node's WAL",
				peer.Name, origin, need)
		}
		if have < need {
			return fmt.Sprintf("%s has applied the transactions of %s only up to %s, and this node up to %s", peer.Name, origin, have, need)
		}
	}
	return ""
}
