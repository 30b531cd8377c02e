package engine

import (
	"context"
	"time"

	"healer/postgres"
)

// FirstCommit returns the first transaction after a slot's position whose commit timestamp is at or after when. It is like
// postgres.Server.FirstCommit, but uses the output plugin of the node's engine, and only the mesh's publications.
func (e *Engine) FirstCommit(ctx context.Context, node, slot string, when time.Time) (postgres.Commit, bool, error) {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return postgres.Commit{}, false, err
	}
	if t.plugged() == nil {
		return firstPublishedCommit(ctx, s, slot, when, e.meshSets(node, t))
	}
	reading, err := t.readFormatInfo(ctx, s)
	if err != nil {
		return postgres.Commit{}, false, err
	}
	by, err := t.begins(reading)
	if err != nil {
		return postgres.Commit{}, false, err
	}
	return s.FirstCommitBy(ctx, slot, when, by)
}

// decodingSQL selects the pgoutput options for those of the publications $1 that exist; none if there is none.
const decodingSQL = `SELECT CASE WHEN count(*) = 0 THEN '[]' ELSE to_jsonb(ARRAY['proto_version', '1',
	'publication_names', string_agg(quote_ident(pubname), ',')] || ` + postgres.AnyOrigin + `) END FROM pg_publication WHERE pubname = ANY ($1::text[])`

// firstPublishedCommit uses all publications only if none of the mesh is known: pgoutput fails at two column lists for one table.
func firstPublishedCommit(ctx context.Context, s *postgres.Server, slot string, when time.Time, publications []string) (postgres.Commit, bool, error) {
	var options []string
	if err := s.JSON(ctx, &options, decodingSQL, publications); err != nil {
		return postgres.Commit{}, false, err
	}
	if len(options) == 0 {
		return s.FirstCommit(ctx, slot, when)
	}
	return s.FirstCommitBy(ctx, slot, when, postgres.Begins{Plugin: "pgoutput", Options: options})
}
