package survey

import (
	"context"
	"errors"

	"healer/config"
	"healer/internal/data/migration/journal"
	"healer/internal/data/server/owner"
	"healer/internal/health"
	"healer/topology"
)

// schemaGrantsSQL selects what the role lacks to carry schema changes for the owners of the replicated tables: to become
// them, to let them make a temporary function, and to add to those of the publications $1 that list their tables. A role that
// leads to a superuser is never to be granted.
const schemaGrantsSQL = `WITH owners AS (
	SELECT DISTINCT c.relowner AS id FROM pg_subscription_rel r JOIN pg_class c ON c.oid = r.srrelid)
SELECT coalesce(jsonb_agg(sql ORDER BY sql), '[]') FROM (
	SELECT format('GRANT %s TO %I WITH SET TRUE', id::regrole, current_user) FROM owners WHERE NOT pg_has_role(id, 'SET')
		AND NOT EXISTS (SELECT FROM pg_roles WHERE rolsuper AND pg_has_role(id, oid, 'SET'))
	UNION SELECT format('GRANT TEMPORARY ON DATABASE %I TO %s', current_database(), id::regrole) FROM owners
		WHERE NOT has_database_privilege(id, current_database(), 'TEMPORARY')
	UNION SELECT format('ALTER PUBLICATION %I OWNER TO %s', pubname, (SELECT min(id)::regrole FROM owners)) FROM pg_publication p
		WHERE pubname = ANY ($1::text[]) AND NOT pg_has_role(pubowner, 'USAGE') AND EXISTS (SELECT FROM owners) AND EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = p.oid)
			AND NOT EXISTS (SELECT FROM pg_publication_namespace WHERE pnpubid = p.oid)) s(sql)`

// creatorsSQL selects, for a superuser, the roles with fewer rights that can log in and create a table.
const creatorsSQL = `SELECT coalesce(jsonb_agg(rolname ORDER BY rolname), '[]') FROM pg_roles r
WHERE current_setting('is_superuser')::bool AND rolcanlogin AND oid IN (` + owner.PlainSQL + `) AND (has_database_privilege(r.oid, current_database(), 'CREATE')
	OR EXISTS (SELECT FROM pg_namespace n WHERE nspname !~ '^pg_' AND has_schema_privilege(r.oid, n.oid, 'CREATE')))`

// readOwners reads what the owners of tables can do to Healer's role, and where agents carry schema changes, what it lacks of theirs.
func (s Survey) readOwners(ctx context.Context, n topology.NodeState, obs topology.Observation, into *health.Server) error {
	server, trusted := s.Servers[n.Name], s.Config.Schema.Trust
	if err := server.JSON(ctx, &into.Code, owner.CodeSQL, trusted); err != nil || s.Config.Schema.Heal != config.HealSchema || n.Engine != "" {
		return err
	}
	if err := server.JSON(ctx, &into.Creators, creatorsSQL, trusted); err != nil {
		return err
	}
	if err := server.JSON(ctx, &into.Untrusted, owner.UntrustedSQL, trusted); err != nil {
		return err
	}
	return server.JSON(ctx, &into.SchemaGrants, schemaGrantsSQL, meshPublications(n.Name, obs))
}

// meshPublications returns the node's publications that its peers' subscriptions name; nil if no such subscription can be seen.
func meshPublications(node string, obs topology.Observation) (names []string) {
	for _, peer := range obs.Nodes {
		sub, _ := peer.From(node)
		names = append(names, sub.Publications...)
	}
	return names
}

// readJournal reads the state of the event triggers. A standby cannot tell it, because part of it is unlogged.
func (s Survey) readJournal(ctx context.Context, n topology.NodeState, obs topology.Observation, into *health.Server) error {
	if !s.Config.Schema.Triggers || s.Config.Schema.Heal != config.HealSchema || n.Engine != "" || n.InRecovery {
		return nil
	}
	state, err := journal.Read(ctx, s.Servers[n.Name])
	if err != nil {
		return err
	}
	into.Journal = &state
	known := state.Settings
	known.Publications = append(meshPublications(n.Name, obs), known.Publications...)
	into.Readers, err = journal.ReadReaders(ctx, s.Servers[n.Name], n, known)
	return err
}

// Unrecorded returns why a node does not record its schema changes or the order of its rows, if the configuration
// asks for that.
func (s Survey) Unrecorded(ctx context.Context, n topology.NodeState, obs topology.Observation) ([]health.Finding, error) {
	ctx, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	var server health.Server
	if err := s.readJournal(ctx, n, obs, &server); err != nil {
		return nil, err
	}
	return append(server.Unrecorded(n.Name, obs, s.Config.Schema.OutsideReaders), server.Unanswered(n.Name)...), nil
}

// readReadmitRights asks what a readmission asks of each survivor, where agents readmit.
func (s Survey) readReadmitRights(ctx context.Context, n topology.NodeState, into *health.Server) error {
	if s.Config.Recovery.Readmit != config.ReadmitByAgents || n.Engine != "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	for _, peer := range s.Config.Names() {
		if _, reads := n.From(peer); !reads {
			continue
		}
		link, _, err := s.Engine.LinkOf(ctx, n.Name, peer)
		if err == nil {
			link.Owner, err = journal.OwnerOn(ctx, s.Servers[n.Name], link.Owner)
		}
		if err == nil {
			err = s.Engine.MayJoin(ctx, n.Name, link, nil)
		}
		if f, refused := errors.AsType[*topology.Fault](err); refused && f.Code == "subscription_owner" {
			into.CannotSubscribe = f
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}
