// Package agreed remembers the schemas on which each two nodes last agreed, and decides from that who has changed what,
// and who has to follow. Only Check and the file of a Memory do I/O.
package agreed

import (
	"context"
	"errors"
	"time"

	"healer/internal/data/migration/catalog"
	"healer/postgres"
	"healer/postgres/mark"
)

// Reading is a node's schema, with what was read after it.
type Reading struct {
	Schema *catalog.Snapshot
	// Continues is set if the server has all that it had at the last Witness. If not, it was restored or promoted.
	Continues bool
	Witness   Witness
	// Marks are those of plans that are not finished.
	Marks []mark.Schema
}

// Witness is a moment in the history of a database. A copy from before that moment has given the transaction's id to
// another one or to none, and a database that was restored from a dump has other subscriptions.
type Witness struct {
	// XID was the last transaction to commit, at Committed; both are empty if none had since the server Started.
	XID           string  `json:"xid"`
	Committed     string  `json:"committed"`
	Started       string  `json:"started"`
	Subscriptions []int64 `json:"subscriptions"`
}

// RenewWitness is how often a Witness has to be taken: VACUUM removes old commit timestamps.
const RenewWitness = time.Hour

const checkSQL = `WITH s AS (
	SELECT coalesce(array_agg(s.oid::bigint), '{}') AS ids FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid AND d.datname = current_database())
SELECT jsonb_build_object(
	'continues', ids && $4::bigint[] AND (pg_postmaster_start_time()::text = $3
		OR coalesce(pg_xact_commit_timestamp(nullif($1, '')::xid)::text = $2, false)),
	'witness', jsonb_build_object('xid', x.xid::text, 'committed', x.timestamp::text, 'started', pg_postmaster_start_time()::text, 'subscriptions', ids))
FROM s, pg_last_committed_xact() x`

// ErrOutdated means that a node's schema has changed since it was read.
var ErrOutdated = errors.New("the schema has just changed")

// Check completes the reading of a node. The schema has to be its present one: an older one would pass for the state
// to which the node was restored, and what is missing then for a drop.
func (m *Memory) Check(ctx context.Context, s *postgres.Server, schema *catalog.Snapshot) (Reading, error) {
	was := m.witnesses[s.Name()]
	r := Reading{Schema: schema}
	err := s.JSON(ctx, &r, checkSQL, was.XID, was.Committed, was.Started, append([]int64{}, was.Subscriptions...))
	if r.Continues && r.Witness.XID == "" {
		r.Witness.XID, r.Witness.Committed = was.XID, was.Committed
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

// Marks reads those of a node.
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
