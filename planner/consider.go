package planner

import "healer/topology"

// Reading is what has to be read from the servers before a plan can be made.
type Reading string

// The readings.
const (
	// ReadIdentity: whether a returned node has the last transactions that the survivors applied of
	// it. Needed where a fence does not name the server.
	ReadIdentity Reading = "identity"
	// ReadTables: the replicated tables, and who has locked them. What cannot be decoded or applied
	// is refused before anything is carried.
	ReadTables Reading = "tables"
	// ReadContents: whether the database of a returned node is empty. Needed before agents rebuild it.
	ReadContents Reading = "contents"
)

// Seen is an observation with what was read in addition, because a plan needed it.
type Seen struct {
	topology.Observation
	// Identity, Tables and Contents are true once that was read.
	Identity, Tables, Contents bool
	// Empty is set if the node's database is proved to have no data.
	Empty bool
	// Locked refuses a plan for which a table could not be read because another session has locked
	// it.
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
