package schemachange

import (
	"slices"

	"healer/config"
	"healer/internal/data/migration/journal"
	"healer/internal/data/sequences"
	"healer/postgres"
	"healer/topology"
)

// Journal returns the setup of the event triggers that the configuration file asks for on the observed nodes.
func Journal(c *config.Config, servers map[string]*postgres.Server, obs topology.Observation) journal.Mesh {
	native := !slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool { return n.Engine != "" })
	m := journal.Mesh{
		Nodes: obs.Nodes, Servers: servers, ReadOnly: c.Writers == config.WritersPrimary, Prepared: c.Schema.OutsideReaders,
		Settings: journal.Settings{Record: c.Schema.Triggers && c.Schema.Heal == config.HealSchema && native, Local: c.Schema.Local, Trust: c.Schema.Trust},
	}
	m.Settings.Roles, m.Settings.LocalRoles = c.Roles.Follow && m.ReadOnly, c.Roles.Local
	if !m.ReadOnly {
		m.Settings.Places = sequences.PlacesFor(len(c.Nodes))
		m.Ordered = len(c.Nodes) > 2 && !c.Schema.Unordered
	}
	return m
}
