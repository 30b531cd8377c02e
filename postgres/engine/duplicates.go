package engine

import (
	"context"
	"slices"

	"healer/internal/codes"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// maxDuplicates limits the number of duplicate marks (records on the server of an unresolved pair of rows) on a node, because
// every observation reads them all.
const maxDuplicates = 5000

// aboutRows is the placeholder that markSubject returns for a duplicate mark. Such a mark belongs to no single node, and must
// survive when either node is dropped. A real node name cannot contain a space.
const aboutRows = "two rows"

func duplicatesAmong(database string, names []string) (out []topology.Duplicate) {
	for _, name := range names {
		if d, ok := mark.ParseDuplicate(database, name); ok {
			out = append(out, d)
		}
	}
	return out
}

func askedAt(database string, subscription uint32, names []string) (at topology.LSN) {
	for _, name := range names {
		if a, ok := mark.ParseAsked(database, name); ok && a.Subscription == subscription {
			at = max(at, a.At)
		}
	}
	return at
}

// Duplicates reads a node's marks of duplicates.
func (e *Engine) Duplicates(ctx context.Context, node string) ([]topology.Duplicate, error) {
	return withServer(e, node, func(s *postgres.Server) ([]topology.Duplicate, error) {
		var names []string
		err := s.JSON(ctx, &names, "SELECT "+postgres.MarksJSON)
		return duplicatesAmong(s.Database(), names), err
	})
}

// openDuplicatesSQL creates the marks in $1, except for rows that already have an open ($2) or asked ($3) mark. It creates
// none, and returns false, if more than $5 marks would then have the prefix $4.
const openDuplicatesSQL = `WITH have AS (
	SELECT left(roname, length(roname) - length(split_part(roname, ':', -1))) AS head FROM pg_replication_origin WHERE starts_with(roname, $4)
), missing AS (
	SELECT DISTINCT name FROM unnest($1::text[], $2::text[], $3::text[]) m(name, open, asked) WHERE open NOT IN (TABLE have) AND asked NOT IN (TABLE have)
)
SELECT to_jsonb(CASE WHEN count(*) = 0 THEN true WHEN count(*) + (SELECT count(*) FROM have) > $5 THEN false
	ELSE (SELECT count(pg_replication_origin_create(name)) > 0 FROM missing) END) FROM missing`

// OpenDuplicates marks pairs of duplicate rows on a node that is about to skip one row of each pair. It returns false, and
// marks none, if a pair cannot be encoded in a mark or there would be too many marks.
func (e *Engine) OpenDuplicates(ctx context.Context, node string, pairs []topology.Duplicate) (bool, error) {
	return withServer(e, node, func(s *postgres.Server) (marked bool, err error) {
		var names, open, asked []string
		for _, d := range pairs {
			d.State = topology.DuplicateOpen
			name, fits := mark.Duplicate(s.Database(), d)
			if !fits {
				return false, nil
			}
			names, open = append(names, name), append(open, mark.DuplicateIn(s.Database(), d, d.State))
			asked = append(asked, mark.DuplicateIn(s.Database(), d, topology.DuplicateAsked))
		}
		// This commit need not be flushed, because the commit that skips the row comes later in the WAL.
		settings := postgres.Query{SQL: "SELECT set_config('synchronous_commit', 'off', true), set_config('lock_timeout', '2s', true)"}
		all := mark.DuplicatesOf(s.Database())
		create := postgres.Query{SQL: openDuplicatesSQL, Args: []any{names, open, asked, all, maxDuplicates}, Into: &marked}
		err = s.Batch(ctx, settings, postgres.LockedMarks(all, nil)[0], create)
		return marked, err
	})
}

// MarkDuplicates creates some duplicate marks and removes others, in one transaction. It is idempotent.
func (e *Engine) MarkDuplicates(ctx context.Context, node string, made, removed []topology.Duplicate) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	var wanted, unwanted []string
	for _, d := range made {
		name, fits := mark.Duplicate(s.Database(), d)
		if !fits {
			return codes.New("duplicate_undecided").
				Errorf("%s, and their primary keys are too long for Healer to resolve this duplicate: "+
					"change or delete one of the rows by hand (docs/operating/troubleshooting.md#changing-a-row-on-one-node)", d)
		}
		wanted = append(wanted, name)
	}
	for _, d := range removed {
		name, _ := mark.Duplicate(s.Database(), d)
		unwanted = append(unwanted, name, d.Mark)
	}
	return replaceMarks(ctx, s, mark.DuplicatesOf(s.Database()), wanted, func(name string) bool { return slices.Contains(unwanted, name) })
}

// MarkAsked records on the server that the subscription is stopped at a duplicate that an operator must decide, until its
// progress reaches at. If at is 0, it removes the mark.
func (e *Engine) MarkAsked(ctx context.Context, node string, sub topology.Subscription, at topology.LSN) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	var wanted []string
	if at != 0 {
		wanted = []string{mark.Asked{Subscription: sub.ID, Provider: sub.Provider, At: at}.Name(s.Database())}
	}
	return setMarks(ctx, s, mark.AskedOf(s.Database(), sub.ID), wanted...)
}

// setMarks makes the wanted marks the only ones with the prefix.
func setMarks(ctx context.Context, s *postgres.Server, prefix string, wanted ...string) error {
	return replaceMarks(ctx, s, prefix, wanted, func(string) bool { return true })
}

// replaceMarks creates the wanted marks, and removes the other marks with the prefix for which outdated returns true.
func replaceMarks(ctx context.Context, s *postgres.Server, prefix string, wanted []string, outdated func(string) bool) error {
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		have, err := postgres.LockMarks(ctx, tx, prefix)
		if err != nil {
			return err
		}
		missing := slices.DeleteFunc(slices.Clone(wanted), func(name string) bool { return slices.Contains(have, name) })
		have = slices.DeleteFunc(have, func(name string) bool { return !outdated(name) || slices.Contains(wanted, name) })
		return postgres.Read(ctx, tx,
			postgres.Query{SQL: "SELECT pg_replication_origin_drop(name) FROM unnest($1::text[]) name", Args: []any{have}},
			postgres.Query{SQL: "SELECT pg_replication_origin_create(name) FROM (SELECT DISTINCT unnest($1::text[])) t(name)", Args: []any{missing}})
	})
}
