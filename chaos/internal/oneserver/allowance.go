package oneserver

import (
	"slices"
	"strings"
	"time"

	"healer/chaos/fault"
	"healer/chaos/history"
	"healer/chaos/internal/ledger"
)

// aftermath is how long after its end a fault may still move the role.
const aftermath = 2 * time.Second

// unsent returns the only transactions that may be missing, each with the move that has left it behind: they began
// before a primary was deposed, on a node that did not survive that, and no survivor had them. With a quorum they
// were not acknowledged either.
func (h History) unsent() map[string]Move {
	all := map[string]Move{}
	for _, m := range h.Moves {
		if !h.deposed(m) {
			continue
		}
		for _, t := range h.Transactions {
			_, known := all[t.Token]
			_, survives := m.Had[t.Node]
			mayLack := t.Outcome == history.Unknown || t.Committed() && !h.Quorum
			if t.writes() && mayLack && t.Began < m.At && !known && !survives && !m.anyHad(t.Token) {
				all[t.Token] = m
			}
		}
	}
	return all
}

func (m Move) anyHad(token string) bool {
	have, _ := ledger.Holders(m.Had, func(had map[string]bool) bool { return had[token] })
	return len(have) > 0
}

// deposed reports whether a failure has taken the role away. The latest fault that the old primary had when it
// stopped serving decides: a role that was handed over, or that moved for no reason, may lose nothing.
func (h History) deposed(m Move) bool {
	var served time.Duration
	for _, t := range h.Transactions {
		if t.Node == m.From && t.Committed() && t.Ended < m.At {
			served = max(served, t.Ended)
		}
	}
	latest, failure := time.Duration(-1), false
	for _, f := range h.Faults {
		ends, over := strings.Split(f.Target, ">"), f.Over(m.At)
		handover := f.Kind == string(fault.Switchover) || f.Kind == string(fault.AgentStop)
		if handover {
			ends, over = ends[:1], f.Made
		}
		if (handover || deposes(f.Kind)) && slices.Contains(ends, m.From) && f.From < m.At && over+aftermath > served && f.From > latest {
			latest, failure = f.From, !handover
		}
	}
	return failure
}

// deposes reports whether a kind of fault can take a primary away from the others.
func deposes(kind string) bool {
	return slices.Contains([]fault.Kind{
		fault.ServerKill, fault.PostmasterKill, fault.ServerStop, fault.ServerFreeze, fault.RecoveryCrash, fault.RestartStorm, fault.NodeKill,
		fault.ProcessKill, fault.DiskFull, fault.AgentKill, fault.AgentFreeze, fault.LinkCut, fault.LinkHalfOpen, fault.LinkRefuse,
		fault.LongAbsence, fault.NodeWipe, fault.AgentWipe,
	}, fault.Kind(kind))
}
