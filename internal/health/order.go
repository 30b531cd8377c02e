package health

import (
	"fmt"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/data/migration/journal"
	"healer/topology"
)

// rowOrder warns if the changes that a node's clients make to other nodes' rows can overtake the earlier ones.
// pglogical and Spock compare the versions themselves.
func rowOrder(f Facts, n topology.NodeState) []Finding {
	if !mayOvertake(f.Config) || n.Engine != "" {
		return nil
	}
	server, wanted := f.Servers[n.Name], f.Config.Schema
	found := Finding{Node: n.Name, Code: journal.CodeUnordered, Severity: Warning}
	unanswered := server.Unanswered(n.Name)
	var why string
	switch s := server.Journal; {
	case wanted.Unordered:
		found.Severity = Info
		why, found.Remedy = "schema.row_order is false", "remove that key, and reload the agents"
	case unanswered != nil:
		return unanswered
	case s == nil, len(f.Agents) == 0 && (s.CanOrder || s.Superuser):
		return nil // noTriggersKey says it, or nothing is wrong before the agents' first start
	case !s.CanOrder:
		why = "the event triggers are missing, or of an earlier version"
		found.Remedy = "as a superuser on " + n.Name + ", run the SQL that healer grants --readable prints"
	case s.Settings.Origins == nil:
		why = "agents have not switched the order of rows on"
		found.Remedy = "upgrade all agents, and fix the other findings about event triggers and outside readers"
	case len(server.Unordered) > 0:
		why = fmt.Sprintf("agents have yet to lock %s and give it its triggers", server.Unordered[0].Name)
		found.Remedy = "wait, or end the long transactions on that table"
	default:
		return nil
	}
	found.Detail = why + ", so " + overtakingRisk
	return []Finding{found}
}

// Unanswered reports a node whose clients get no records from any agent.
func (s Server) Unanswered(node string) []Finding {
	if s.Journal == nil || !s.Journal.Unanswered || s.Journal.Settings.Origins == nil {
		return nil
	}
	return []Finding{codes.New(journal.CodeUnordered).On(node).
		Remedyf("start or upgrade the agents, and see that %s has a free connection for them", node).
		Reportf(Warning, "rows are kept in order only in part, because no agent has answered the node's clients, so %s", overtakingRisk)}
}

func mayOvertake(c config.Config) bool {
	return c.Writers != config.WritersPrimary && len(c.Nodes) > 2
}

const overtakingRisk = "a change can reach a third node before the one that it followed; " +
	"a client that writes the row there before it is repaired makes an update get lost"
