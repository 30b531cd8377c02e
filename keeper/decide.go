package keeper

import (
	"fmt"
	"slices"
	"strings"

	"healer/topology"
)

// PeerView is what was read from a peer. It is safe to use when stale: a peer never loses what it has flushed, so a stale view
// can only understate its progress.
type PeerView struct {
	Name string
	// Reachable is false if the peer could not be read. Only Problem is valid then.
	Reachable bool
	Problem   string
	// Progress has, for each provider of the peer, the last commit LSN that the peer has applied and flushed
	// (pg_replication_origin_progress with flush). Only flushed progress counts, because apply workers commit asynchronously
	// and a crash loses the rest.
	Progress map[string]topology.LSN
	// Gaps lists the origins for which the peer has a gap mark, the record on its server that a recovery is unfinished. Until
	// that mark is removed, a resumed recovery reads the whole gap again.
	Gaps []string
}

// ActionKind is what to do about one peer's slot.
type ActionKind string

// The kinds of actions.
const (
	// Hold: leave the slot where it is.
	Hold ActionKind = "hold"
	// Create: create the seed, which is a recovery slot under a provisional name.
	Create ActionKind = "create"
	// Promote: turn the seed into the recovery slot, or finish doing so.
	Promote ActionKind = "promote"
	// Advance: move the recovery slot to To.
	Advance ActionKind = "advance"
)

// Action is a decision with its reason.
type Action struct {
	Kind ActionKind
	Peer string
	// Slot and To are set for the action Advance: the slot to move, and the LSN to move it to.
	Slot string
	To   topology.LSN
	// Why says what prevents the slot from advancing to the newest point; empty if nothing does.
	Why string
}

// Decide says what to do about the slot that this node keeps for the peer.
//
// Invariant: the peer has flushed every transaction that originated on a third node (neither this node nor the peer) and whose
// commit record in this node's WAL precedes the LSN of the peer's recovery slot.
//   - Advance preserves it, because the slot moves to a Point whose Progress the peer has flushed for every origin.
//   - Promote establishes it. A seed is promoted only when the peer has flushed a Point at or after the seed's LSN, which covers
//     everything before the seed.
//
// Both actions remain safe however late they are carried out, because flushed progress never decreases.
//
// A disabled subscription of this node counts like any other, because its transactions are in the WAL. While a
// peer is unreachable, its slot is not advanced and no seed is created for it: that seed could not be promoted,
// and a later one is just as good. Nor is a seed created if the last sample of this node failed, because the
// node may not meet the prerequisites for a slot.
func Decide(h *History, peer PeerView, slots []topology.Slot) Action {
	kept, hasKept := find(slots, topology.SlotRecovery, peer.Name)
	seed, hasSeed := find(slots, topology.SlotSeed, peer.Name)
	hold := func(why string) Action { return Action{Kind: Hold, Peer: peer.Name, Why: why} }
	switch {
	case hasKept && hasSeed:
		return Action{Kind: Promote, Peer: peer.Name, Why: "the activation of a new recovery slot was interrupted"}
	case !peer.Reachable:
		return hold("cannot read " + peer.Name + ": " + peer.Problem)
	case !hasKept && !hasSeed && !h.current():
		return hold("this node cannot be read")
	case !hasKept && !hasSeed:
		return Action{Kind: Create, Peer: peer.Name, Why: "no recovery slot yet"}
	case len(peer.Gaps) > 0:
		return hold(fmt.Sprintf("%s has an unfinished recovery of transactions from %s", peer.Name, strings.Join(peer.Gaps, ", ")))
	}
	point, covered, lacks := h.Covered(peer)
	switch {
	case !covered && lacks == "":
		return hold("this node's replication progress has not been sampled often enough yet")
	case !covered:
		return hold(lacks)
	case hasKept:
		return decideRecoverySlot(kept, point, lacks, hold)
	default:
		return decideSeed(seed, point, lacks, hold)
	}
}

// decideRecoverySlot never moves a slot backwards, and never moves one that is in use.
func decideRecoverySlot(kept topology.Slot, point Point, lacks string, hold func(string) Action) Action {
	switch {
	case kept.Confirmed == 0:
		return hold("the slot is being created")
	case kept.Active:
		return hold("the slot is in use")
	case point.At <= kept.Confirmed:
		return hold(lacks)
	}
	return Action{Kind: Advance, Peer: kept.To, Slot: kept.Name, To: point.At, Why: lacks}
}

func decideSeed(seed topology.Slot, point Point, lacks string, hold func(string) Action) Action {
	switch {
	case seed.Confirmed == 0:
		return hold("the slot is being created")
	case point.At < seed.Confirmed && lacks != "":
		return hold(lacks)
	case point.At < seed.Confirmed:
		return hold("this node's replication progress has not been sampled since the slot was created")
	}
	return Action{Kind: Promote, Peer: seed.To, Why: lacks}
}

// find returns the peer's slot of that kind. It ignores an invalidated slot, which cannot be copied because its WAL is gone.
func find(slots []topology.Slot, kind topology.SlotKind, peer string) (topology.Slot, bool) {
	i := slices.IndexFunc(slots, func(s topology.Slot) bool {
		return s.Kind == kind && s.To == peer && s.WALStatus != walLost
	})
	if i < 0 {
		return topology.Slot{}, false
	}
	return slots[i], true
}

// walLost and walUnreserved are values of pg_replication_slots.wal_status.
const (
	walLost       = "lost"
	walUnreserved = "unreserved"
)
