package sequences

import (
	"context"
	"math"

	"healer/postgres"
)

const (
	// oidLead is how many OIDs the primary can use before it reaches those of its successor.
	oidLead = 1_000_000
	// lastPassable is the highest OID that a counter can lead. Beyond it the counter would wrap around, and use all
	// OIDs again.
	lastPassable int64 = math.MaxUint32 - 2*oidLead
)

// A large object can be above the counter, because pg_restore and lo_create choose an OID without advancing it.
const highestOIDSQL = `SELECT to_jsonb(greatest(healer_ddl.skip_oids(1),
	(SELECT max(oid)::bigint FROM pg_largeobject_metadata WHERE oid <= $1::bigint::oid)))`

// HighestOID returns the OID that the counters of a node's successors must pass. It needs the event triggers.
func HighestOID(ctx context.Context, s *postgres.Server) (oid uint32, err error) {
	err = s.JSON(ctx, &oid, highestOIDSQL, lastPassable)
	return oid, err
}

// PassOIDs moves a node's OID counter a step towards its lead over the primary's HighestOID. Rows name large objects
// by their OIDs, so a successor that used one again would hand out another row's content.
func PassOIDs(ctx context.Context, s *postgres.Server, primary uint32) (ahead bool, _ error) {
	own, err := skipOIDs(ctx, s, 1)
	if err != nil {
		return false, err
	}
	missing := min(int64(primary), lastPassable) + oidLead - int64(own)
	if missing > 0 {
		own, err = skipOIDs(ctx, s, missing)
	}
	return own > primary, err
}

func skipOIDs(ctx context.Context, s *postgres.Server, count int64) (last uint32, err error) {
	err = s.JSON(ctx, &last, "SELECT to_jsonb(healer_ddl.skip_oids($1))", count)
	return last, err
}
