package health

import (
	"healer/internal/codes"
	"healer/topology"
)

// sessionsPerAgent is how many connections to allow for each agent on each server: six of its pool, its probe, and three that
// advance slots, check logins or compare rows.
const sessionsPerAgent = 10

// roomForClients is the least that the agents have to leave.
const roomForClients = 20

// connectionRoom warns if the agents could take nearly all connections that are open to ordinary roles.
func connectionRoom(f Facts, n topology.NodeState) []Finding {
	have, agents := f.Servers[n.Name].Connections, len(f.Config.Members())
	need := agents * sessionsPerAgent
	if have == 0 || have >= need+roomForClients {
		return nil
	}
	return []Finding{codes.New("connection_room").On(n.Name).
		Remedyf("raise max_connections, and the database's CONNECTION LIMIT if it has one, "+
			"to what clients need plus %d, and restart the server", need).
		Reportf(Warning, "the database accepts %d connections, and the %d agents may use %d of them, "+
			"so clients may be refused", have, agents, need)}
}
