// Package agreed remembers, for each pair of nodes, the schemas that they had when they last agreed. From that it decides on
// which node a schema change was made (the origin) and which nodes still need it (the targets), much as version control uses a
// common ancestor. Only Check, Marks, Open and Save do I/O.
package agreed

import (
	"context"
	"errors"
	"time"

	"healer/internal/data/migration/catalog"
	"healer/postgres"
	"healer/postgres/mark"
)

// Reading is a node's schema, together with what Check read after it.
type Reading struct {
	Schema *catalog.Snapshot
	// Continues is set if the server still has everything that it had when its schema was last read. If not, it was restored or
	// promoted.
	Continues bool
	Bookmark  Bookmark `json:"witness"`
	// Marks are the records on the node's server of unfinished schema plans.
	Marks []mark.Schema
}

// Bookmark identifies a moment in a database's history, so that a restore can be detected later. A physical copy from before that
// moment has a different commit timestamp for the transaction ID, or none. A database restored from a dump has different
// subscription OIDs.
type Bookmark struct {
	// XID is the last committed transaction and Committed its commit timestamp. Both are empty if nothing had been committed
	// since the server Started.
	XID           string  `json:"xid"`
	Committed     string  `json:"committed"`
	Started       string  `json:"started"`
	Subscriptions []int64 `json:"subscriptions"`
}

// RenewBookmark is how often Check must be called even if nothing changes, because VACUUM removes old commit timestamps.
const RenewBookmark = time.Hour

const checkSQL = `WITH s AS (
	SELECT coalesce(array_agg(s.oid::bigint), '{}') AS ids FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid AND d.datname = current_database())
SELECT jsonb_build_object(
	'continues', ids && $4::bigint[] AND (pg_postmaster_start_time()::text = $3
		OR coalesce(pg_xact_commit_timestamp(nullif($1, '')::xid)::text = $2, false)),
	'witness', jsonb_build_object('xid', x.xid::text, 'committed', x.timestamp::text, 'started', pg_postmaster_start_time()::text, 'subscriptions', ids))
FROM s, pg_last_committed_xact() x`

// ErrOutdated means that a node's schema has changed since it was read.
var ErrOutdated = errors.New("the node's schema changed after Healer had read it, so Healer must plan the schema change again")

// Check completes a node's Reading. schema must be its current schema, or Check returns ErrOutdated. An older schema could be
// mistaken for the state to which the node was restored, and the objects missing after the restore for drops.
func (m *Memory) Check(ctx context.Context, s *postgres.Server, schema *catalog.Snapshot) (Reading, error) {
	was := m.bookmarks[s.Name()]
	r := Reading{Schema: schema}
	err := s.JSON(ctx, &r, checkSQL, was.XID, was.Committed, was.Started, append([]int64{}, was.Subscriptions...))
	if r.Continues && r.Bookmark.XID == "" {
		r.Bookmark.XID, r.Bookmark.Committed = was.XID, was.Committed
	}
	if err == nil {
		r.Marks, err = Marks(ctx, s)
	}
	var sign string
	if err == nil {
		err = s.JSON(ctx, &sign, "SELECT to_jsonb("+catalog.Sign()+")")
	}
	if err == nil && sign != schema.Sign {
		err = ErrOutdated
	}
	return r, err
}

// Marks reads the records of unfinished schema plans from a node's server.
func Marks(ctx context.Context, s *postgres.Server) (out []mark.Schema, _ error) {
	var names []string
	err := s.JSON(ctx, &names, "SELECT "+postgres.MarksJSON)
	for _, name := range names {
		if m, ok := mark.ParseSchema(s.Database(), name); ok {
			out = append(out, m)
		}
	}
	return out, err
}
