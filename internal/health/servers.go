package health

import (
	"healer/config"
	"healer/internal/codes"
	"healer/planner"
	"healer/topology"
)

// The oldest and newest major versions that are tested with PostgreSQL's own replication.
const oldestTested, newestTested = 16, 18

func reachable(_ Facts, n topology.NodeState) []Finding {
	if n.Reachable {
		return nil
	}
	return []Finding{codes.New("unreachable").On(n.Name).
		Reportf(Blocking, "the server cannot be queried: %s", n.Problem)}
}

// untestedVersion warns of a server that is too new. One that is too old fails the prerequisites of its engine.
func untestedVersion(_ Facts, n topology.NodeState) []Finding {
	major := n.Version / 10000
	if major <= newestTested {
		return nil
	}
	return []Finding{codes.New("version").On(n.Name).
		Remedyf("use PostgreSQL %d to %d, or a newer Healer", oldestTested, newestTested).
		Reportf(Warning, "PostgreSQL %d is newer than what Healer is tested with", major)}
}

// prerequisites passes on the engine's findings. The planner refuses a node that has a blocking one.
func prerequisites(f Facts, n topology.NodeState) (out []Finding) {
	for _, found := range n.Findings {
		switch {
		case f.Config.History.Waives(found):
		case found.Code == "max_slot_wal_keep_size" && f.Config.Profile == config.HandsOff: // agents repair a slot that the limit invalidates
		case found.Blocking:
			out = append(out, ofNode(n, Blocking, found)...)
		default:
			out = append(out, ofNode(n, Warning, found)...)
		}
	}
	return out
}

// unlimitedWAL warns of a server that would retain WAL for a lost node until its disk is full. Only its agent can detect that.
func unlimitedWAL(f Facts, n topology.NodeState) []Finding {
	why := f.Agents[n.Name].WALUnlimited
	if why == "" {
		return nil
	}
	return []Finding{codes.New("wal_unlimited").On(n.Name).
		Reportf(Warning, "retained WAL has no limit, and can fill the disk if another node stays down. "+
			"The agent would derive a limit from the free space for pg_wal, but cannot measure that: %s", why)}
}

// rewound passes on the planner's refusal of a node that has lost transactions which other nodes have applied. The node does not
// count as unready: until it is fenced, it takes part in the recoveries of other nodes.
func rewound(f Facts, n topology.NodeState) []Finding {
	r := planner.HistoryDiverged(n.Name, f.Observation, f.Memory[n.Name])
	if r == nil {
		return nil
	}
	return []Finding{{Node: n.Name, Code: string(r.Reason), Severity: Blocking, Detail: r.Why, Remedy: r.Remedy}}
}

// unproven reports a promoted node that may turn out to have lost transactions.
func unproven(f Facts, n topology.NodeState) []Finding {
	if doubt, is := f.Doubt(n.Name); is && rewound(f, n) == nil {
		return ofNode(n, Warning, doubt)
	}
	return nil
}

// clusterSize reports a cluster that is too small to heal itself.
func clusterSize(f Facts) []Finding {
	switch {
	case len(f.Config.Nodes) == 1:
		return []Finding{codes.New("single_node").
			Reportf(Info, "the cluster has only one node, so nothing is replicated yet")}
	case len(f.Config.Nodes) == 2 && len(f.Config.Witnesses) == 0:
		return []Finding{codes.New("no_witness").Reportf(Warning, "two nodes without a witness: if one fails, "+
			"the other has no majority, so Healer acts only with an operator's approval")}
	}
	return nil
}

// noProfile suggests the key profile if the configuration file lacks it, as older files do.
func noProfile(f Facts) []Finding {
	if f.Config.Profile != "" {
		return nil
	}
	return []Finding{codes.New("no_profile").Reportf(Info, "the configuration file sets no profile, "+
		"so agents fix problems between running nodes only where a setting explicitly allows it")}
}

// unsurveyed reports a node on which some facts could not be read.
func unsurveyed(f Facts, n topology.NodeState) []Finding {
	err := f.Servers[n.Name].Err
	if err == nil {
		return nil
	}
	return []Finding{codes.New("not_asked").On(n.Name).Reportf(Warning, "the checks of tables, collations, standbys, "+
		"Patroni and the clock may be incomplete: %s", err)}
}

// unfinishedSurvey reports the facts about the whole cluster that could not be read.
func unfinishedSurvey(f Facts) (out []Finding) {
	if f.SequencesErr != nil {
		out = append(out, codes.New("not_asked").
			Reportf(Warning, "cannot compare the sequences of the nodes: %s", f.SequencesErr))
	}
	if f.DiscardedErr != nil {
		out = append(out, codes.New("not_asked").
			Reportf(Warning, "cannot read spock.exception_log: %s", f.DiscardedErr))
	}
	if f.UnreceivedErr != nil {
		out = append(out, codes.New(topology.FindingUnreceived).Remedy("fix that error, and run healer doctor again").
			Reportf(Info, "cannot check whether all subscriptions receive all tables: %s", f.UnreceivedErr))
	}
	return out
}
