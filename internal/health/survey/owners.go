package survey

import (
	"context"
	"errors"

	"healer/config"
	"healer/internal/health"
	"healer/topology"
)

// schemaGrantsSQL selects what the role lacks to carry schema changes for the owners of the replicated tables: to become
// them, to let them make a temporary function, and to add to the publications that list their tables.
const schemaGrantsSQL = `WITH owners AS (
	SELECT DISTINCT c.relowner AS id FROM pg_subscription_rel r JOIN pg_class c ON c.oid = r.srrelid)
SELECT coalesce(jsonb_agg(sql ORDER BY sql), '[]') FROM (
	SELECT format('GRANT %s TO %I WITH SET TRUE', id::regrole, current_user) FROM owners WHERE NOT pg_has_role(id, 'SET')
	UNION SELECT format('GRANT TEMPORARY ON DATABASE %I TO %s', current_database(), id::regrole) FROM owners
		WHERE NOT has_database_privilege(id, current_database(), 'TEMPORARY')
	UNION SELECT format('ALTER PUBLICATION %I OWNER TO %s', pubname, (SELECT min(id)::regrole FROM owners)) FROM pg_publication p
		WHERE NOT pg_has_role(pubowner, 'USAGE') AND EXISTS (SELECT FROM owners) AND EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = p.oid)
			AND NOT EXISTS (SELECT FROM pg_publication_namespace WHERE pnpubid = p.oid)) s(sql)`

// readSchemaGrants reads them where agents carry schema changes.
func (s Survey) readSchemaGrants(ctx context.Context, n topology.NodeState, into *health.Server) error {
	if s.Config.Schema.Heal != config.HealSchema || n.Engine != "" {
		return nil
	}
	return s.Servers[n.Name].JSON(ctx, &into.SchemaGrants, schemaGrantsSQL)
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
