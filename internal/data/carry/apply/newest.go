package apply

import (
	"context"
	"fmt"
	"slices"

	"healer/internal/sql/db"
)

// CommitsAt returns those of the given commit timestamps for which the target has committed a transaction from the origin.
func (s *Session) CommitsAt(ctx context.Context, times []string) (map[int64]bool, error) {
	out := map[int64]bool{}
	if len(times) == 0 {
		return out, nil
	}
	got, err := db.WritesAt(ctx, s.conn, times, db.NearXIDs)
	if err != nil {
		return nil, s.wrap(err)
	}
	for _, r := range got {
		var at, origin int64
		if err := db.Numbers(r, &at, &origin); err != nil {
			return nil, s.wrap(err)
		}
		if slices.Contains(s.originIDs, uint32(origin)) { //nolint:gosec // an OID
			out[at] = true
		}
	}
	return out, nil
}

// newestSQL selects the time of the newest commit under the given replication origins. It ignores commits from before the
// replication origin was created, and the artificial timestamps that Reach writes.
const newestSQL = `SELECT (extract(epoch FROM (z.w).timestamp) * 1000000 - 946684800000000)::bigint
FROM (
	SELECT pg_catalog.pg_xact_commit_timestamp_origin((x.id %% 4294967296)::text::xid) AS w
	FROM (
		SELECT pg_catalog.generate_series(s.next - 1, greatest(s.next - least(%d, s.life), 3), -1) AS id
		FROM (SELECT pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())::text::bigint AS next,
			(SELECT CASE WHEN age(o.xmin) > 0 THEN age(o.xmin) ELSE 2147483647 END
				FROM pg_catalog.pg_replication_origin o WHERE o.roname = $1) AS life) s
		OFFSET 0
	) x WHERE x.id %% 4294967296 >= 3 OFFSET 0
) z WHERE (z.w).roident IN (%s) AND (z.w).timestamp > '2010-01-01 00:00+00' LIMIT 1`

// Newest returns the commit timestamp of the origin's last transaction that the target has applied under its current
// replication origin; false if there is none.
func (s *Session) Newest(ctx context.Context) (at int64, known bool, err error) {
	got, err := db.Query(ctx, s.conn, fmt.Sprintf(newestSQL, db.FarXIDs, db.OidList(s.originIDs)), []byte(s.Target.OriginName))
	if err != nil {
		return 0, false, s.wrap(fmt.Errorf("cannot read the commit timestamp of the last transaction that was replicated from %s: %w", s.Target.Origin, err))
	}
	if len(got) == 0 {
		return 0, false, nil
	}
	err = db.Numbers(got[0], &at)
	return at, err == nil, err
}
