package planner

import "healer/topology"

// rebuild returns the remedy for when no node has the missing transactions any more. Healer can rebuild a node only with native
// replication, for which Engine is empty.
func rebuild(n topology.NodeState) string {
	if n.Engine != "" {
		return "healer node drop " + n.Name + " --dry-run, and recreate the node with " + n.Engine
	}
	return "healer node rebuild " + n.Name + " --dry-run"
}

// readmit returns the remedy for when the server's identity cannot be proven, but an operator may know it.
func readmit(n topology.NodeState) string {
	return "healer node readmit " + n.Name + " --dry-run (shows what is known, so that you can decide whether it is the same server); or " + rebuild(n)
}

// Reunite returns the remedy for a node whose WAL has diverged from what the others have applied from it. Only a readmission, a
// rebuild or a drop removes the servers' records that bar it from rejoining.
func Reunite(n topology.NodeState) string {
	return "healer node readmit " + n.Name + " --dry-run (reconciles its rows with those of the other nodes); or " + replace(n)
}

// replace is the remedy where a node's rows are not worth keeping.
func replace(n topology.NodeState) string {
	if n.Engine != "" {
		return "stop its server permanently, and run: " + rebuild(n)
	}
	return rebuild(n) + " --wipe (replaces its data with a copy from another node); or stop its server permanently, " +
		"and run: healer node drop " + n.Name + " --dry-run"
}

// byRows returns the remedy for when the WAL is gone, but the source still has the rows.
func byRows(origin string, target topology.NodeState) string {
	return "healer recovery run --failed " + origin + " --rows --dry-run shows how to copy the rows instead of replaying the transactions; or " + rebuild(target)
}
