package constraints

import (
	"cmp"
	"slices"
	"time"

	"healer/internal/data/repair/integrity"
)

const (
	// share is the part of the time in which tables may be read, and mostCredit how much of that can be saved up.
	share, mostCredit = 50, 3 * time.Second
	// anyway is how often a constraint is checked in full whose tables are written in a way that should not break it.
	anyway = 24 * time.Hour
)

// stamp changes with the writes to the tables of a constraint. A HOT update changes no indexed column.
type stamp struct {
	// Added counts the new row versions of its own table, Removed those that a referenced table has lost.
	Added   int64 `json:"added"`
	Removed int64 `json:"removed"`
}

// stampsSQL selects the stamps by the constraints' OIDs, and locks no table. TRUNCATE changes a table's file. If the server
// does not count, the end of its WAL stands for that.
const stampsSQL = `WITH RECURSIVE part AS (
	SELECT k.oid AS root, k.oid, k.conrelid, k.confrelid FROM pg_constraint k WHERE ` + integrity.Unchecked + ` AND k.conparentid = 0
	UNION ALL SELECT part.root, k.oid, k.conrelid, k.confrelid FROM part JOIN pg_constraint k ON k.conparentid = part.oid
), uncounted AS (SELECT CASE WHEN current_setting('track_counts')::boolean THEN 0 ELSE pg_current_wal_insert_lsn() - '0/0' END AS wal)
SELECT coalesce(jsonb_object_agg(root, jsonb_build_object('added', added + wal, 'removed', removed + wal)), '{}') FROM uncounted, (
	SELECT root, sum(pg_stat_get_tuples_inserted(conrelid) + pg_stat_get_tuples_updated(conrelid) - pg_stat_get_tuples_hot_updated(conrelid)) AS added,
		sum(pg_stat_get_tuples_deleted(confrelid) + pg_stat_get_tuples_updated(confrelid) - pg_stat_get_tuples_hot_updated(confrelid)
			+ coalesce(pg_relation_filenode(confrelid)::bigint, 0)) AS removed
	FROM part GROUP BY root) AS sums`

// sweep is the reading of a constraint's table, part by part.
type sweep struct {
	// now is the last stamp that was read, and was that at which the last sweep has begun.
	now, was stamp
	began    time.Time
	// owed is set if another one has to begin; page is where the one under way goes on, or 0.
	owed bool
	page int64
	// thorough is set from the beginning of one until something shows that it may overlook rows that were there by then.
	thorough bool
	// served is when the last part was read, or tried.
	served time.Time
}

func (s *sweep) due() bool { return s.owed || s.page > 0 }

// exhausted reports whether the last one has ended, and has overlooked nothing. Later writes may call for another.
func (s *sweep) exhausted() bool { return s.thorough && s.page == 0 }

// sweeps decides which tables are read, and when. It reads no clock and no server.
type sweeps struct {
	// of has one for each constraint of the database, by OID.
	of map[string]*sweep
	// credit is how long tables may be read as of credited.
	credit   time.Duration
	credited time.Time
}

// count takes new stamps, and reports whether constraints have come or gone, and whether their tables were written. A
// new one is owed a sweep.
func (s *sweeps) count(stamps map[string]stamp) (changed, written bool) {
	now := make(map[string]*sweep, len(stamps))
	for oid, stamp := range stamps {
		now[oid] = s.of[oid]
		if now[oid] == nil {
			now[oid], changed = &sweep{owed: true}, true
		}
		now[oid].now, written = stamp, written || now[oid].now != stamp
	}
	changed = changed || len(now) != len(s.of)
	s.of = now
	return changed, written
}

// weigh finds out whether the writes that were counted call for a sweep. Between nodes that have the same rows only the
// loss of a parent breaks a foreign key.
func (s *sweep) weigh(c *integrity.Constraint, followed bool, now time.Time) {
	risky := s.now.Added != s.was.Added
	if c.Foreign() && len(c.Parents) > 0 {
		risky = s.now.Removed != s.was.Removed
	}
	s.owed = s.owed || risky && !followed || s.now != s.was && now.Sub(s.began) >= anyway
}

// due returns the constraints whose tables are to be read. Those that were written go before those that were never
// read, and otherwise they take turns.
func (s *sweeps) due(all []*integrity.Constraint, now time.Time) []*integrity.Constraint {
	s.credit, s.credited = min(s.credit+now.Sub(s.credited)/share, mostCredit), now
	if s.credit <= 0 {
		return nil
	}
	due := slices.DeleteFunc(slices.Clone(all), func(c *integrity.Constraint) bool { return !c.Valid || s.of[c.OID] == nil || !s.of[c.OID].due() })
	slices.SortStableFunc(due, func(a, b *integrity.Constraint) int { return s.of[a.OID].turn(now).Compare(s.of[b.OID].turn(now)) })
	return due
}

func (s *sweep) turn(now time.Time) time.Time { return cmp.Or(s.served, now) }
