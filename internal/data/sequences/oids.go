package sequences

import (
	"context"

	"healer/postgres"
)

// oidLead is how many OIDs the primary can use before it reaches those of its successor.
const oidLead = 1_000_000

// NextOID reads a node's OID counter. It needs the event triggers.
func NextOID(ctx context.Context, s *postgres.Server) (uint32, error) { return skipOIDs(ctx, s, 1) }

// PassOIDs moves a node's OID counter a step towards its lead over the primary's. Rows name large objects by their OIDs, so a successor
// that used one again would hand out another row's content.
func PassOIDs(ctx context.Context, s *postgres.Server, primary uint32) (ahead bool, _ error) {
	own, err := NextOID(ctx, s)
	if err != nil {
		return false, err
	}
	missing := int64(primary) + oidLead - int64(own)
	if missing > 0 {
		own, err = skipOIDs(ctx, s, missing)
	}
	return own > primary, err
}

func skipOIDs(ctx context.Context, s *postgres.Server, count int64) (last uint32, err error) {
	err = s.JSON(ctx, &last, "SELECT to_jsonb(healer_ddl.skip_oids($1))", count)
	return last, err
}
