package planner

import "healer/topology"

// Reading names additional data that must be read from the servers before a plan can be made.
type Reading string

// The kinds of additional data.
const (
	// ReadIdentity: whether a returned node has the last transactions that the survivors applied of it. Needed where the lost
	// server's identity was not recorded when the subscriptions to it were disabled.
	ReadIdentity Reading = "identity"
	// ReadTables: the replicated tables, and the locks on them. A gap that cannot be decoded or applied is then
	// refused before anything is replayed.
	ReadTables Reading = "tables"
	// ReadContents: whether the database of a returned node is empty. Needed before agents rebuild it.
	ReadContents Reading = "contents"
)

// Seen is an observation plus the additional data that was read for a plan.
type Seen struct {
	topology.Observation
	// Identity, Tables and Contents say which kinds of additional data have been read.
	Identity, Tables, Contents bool
	// Empty is set if the node's database is proved to have no data.
	Empty bool
	// Locked is the refusal if a table could not be read because another session has locked it.
	Locked *Refusal
}

// Consider makes a plan as Make does, or says what has to be read first.
func Consider(t Trigger, s Seen, pol Policy) (Plan, *Refusal, Reading) {
	p, refusal := Make(t, s.Observation, pol)
	is := func(r Reason) bool { return refusal != nil && refusal.Reason == r }
	switch {
	case s.Locked != nil && !p.Fenced && refusal == nil:
		p.Foreseen = s.Locked
		return p, nil, ""
	case s.Locked != nil:
		return Plan{ID: p.ID, Kind: p.Kind, Cluster: p.Cluster, Node: p.Node, Incarnation: p.Incarnation}, s.Locked, ""
	case s.Tables:
		return p, refusal, ""
	case is(IdentityUnknown) && !refusal.Wait && !s.Identity:
		return p, refusal, ReadIdentity
	case len(p.Lanes) > 0, is(RecoveryUnfinished):
		return p, refusal, ReadTables
	}
	return p, refusal, ""
}
