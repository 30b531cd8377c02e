package postgres

import (
	"context"
	"hash/fnv"

	"healer/internal/codes"
	"healer/postgres/mark"
	"healer/topology"
)

// LockWait is a setting for Server.Tx that limits how long a transaction waits for a lock. It is used when changing subscriptions
// or marks (Healer's state, stored in the names of replication origins). Without it, Healer could wait behind a long transaction,
// and block other sessions meanwhile.
const LockWait = "lock_timeout = '" + lockWait + "'"

const lockWait = "2s"

// waitingBriefly returns a query that applies LockWait to the rest of a Batch.
func waitingBriefly() Query {
	return Query{SQL: "SELECT set_config('lock_timeout', '" + lockWait + "', true)"}
}

// MarkGap durably records that the lost node's transactions in the LSN range (from, to] are being replayed on this server, and
// returns the resulting mark. There is one mark for each lost node. An existing mark gets the new To but keeps its From, because
// the rows written since that LSN still have to be verified. The change is atomic and safe to repeat.
func (s *Server) MarkGap(ctx context.Context, lost string, from, to topology.LSN) (topology.GapMark, error) {
	if to < from {
		return topology.GapMark{}, codes.New("gap_backwards").Errorf("internal error: the range of transactions to "+
			"recover from %s ends at LSN %v, before its start at %v (please report this as a bug)", lost, to, from)
	}
	made := topology.GapMark{Origin: lost, From: from, To: to, Mark: mark.Gap(s.Database(), lost, from, to)}
	if first, err := s.MarkFirst(ctx, mark.GapsOf(s.Database(), lost), made.Mark); err != nil || first {
		return made, err
	}
	err := s.Tx(ctx, []string{LockWait}, func(tx Tx) error {
		old, err := s.lockGaps(ctx, tx, lost)
		if err != nil {
			return err
		}
		for i, g := range old {
			if i == 0 || g.From < from {
				from = g.From
			}
		}
		name := mark.Gap(s.Database(), lost, from, to)
		made = topology.GapMark{Origin: lost, From: from, To: to, Mark: name}
		exists := false
		for _, g := range old {
			exists = exists || g.Mark == name
			if g.Mark == name {
				continue
			}
			if err := DropMark(ctx, tx, g.Mark); err != nil {
				return err
			}
		}
		if exists {
			return nil
		}
		return CreateMark(ctx, tx, name)
	})
	return made, err
}

// UnmarkGap removes the mark of the lost node's gap, which has been verified up to the LSN to. A missing mark is not an error. A
// mark that extends beyond that LSN is a conflict ("gap_grew"): another agent is recovering a longer gap.
func (s *Server) UnmarkGap(ctx context.Context, lost string, to topology.LSN) error {
	return s.Tx(ctx, []string{LockWait}, func(tx Tx) error {
		old, err := s.lockGaps(ctx, tx, lost)
		if err != nil {
			return err
		}
		for _, g := range old {
			if g.To > to {
				return codes.New("gap_grew").On(s.name).Conflict().Errorf("the recovery of %s is not finished yet: "+
					"another agent or command is replaying its transactions up to LSN %v, "+
					"and this run has verified them only up to %v; wait for it to finish", lost, g.To, to)
			}
			if err := DropMark(ctx, tx, g.Mark); err != nil {
				return err
			}
		}
		return nil
	})
}

// Gaps reads the gap marks of the server's database.
func (s *Server) Gaps(ctx context.Context) ([]topology.GapMark, error) {
	var names []string
	if err := s.JSON(ctx, &names, "SELECT "+MarksJSON); err != nil {
		return nil, err
	}
	gaps := []topology.GapMark{}
	for _, name := range names {
		if g, ok := mark.ParseGap(s.Database(), name); ok {
			gaps = append(gaps, g)
		}
	}
	return gaps, nil
}

// MarksJSON is an expression for the names of all marks on the server, of all databases,
// as a sorted JSON array.
const MarksJSON = `coalesce((
	SELECT jsonb_agg(roname ORDER BY roname) FROM pg_replication_origin WHERE roname LIKE 'healer:%'
), '[]')`

// MadeJSON is an expression for a JSON object that maps the name of each mark to the id of the transaction that created it. Rows
// of pg_replication_origin are never updated, so a mark keeps its xmin, even when frozen. A mark that is dropped and created
// again gets a new one.
const MadeJSON = `coalesce((
	SELECT jsonb_object_agg(roname, xmin::text::bigint) FROM pg_replication_origin WHERE roname LIKE 'healer:%'
), '{}')`

// lockGaps locks the gap marks of one lost node against other writers, and reads them.
func (s *Server) lockGaps(ctx context.Context, tx Tx, lost string) ([]topology.GapMark, error) {
	prefix := mark.GapsOf(s.Database(), lost)
	names, err := LockMarks(ctx, tx, prefix)
	if err != nil {
		return nil, err
	}
	var gaps []topology.GapMark
	for _, name := range names {
		if g, ok := mark.ParseGap(s.Database(), name); ok && g.Origin == lost {
			gaps = append(gaps, g)
		}
	}
	return gaps, nil
}

// LockMarks locks the marks with that prefix against other writers until the end of the
// transaction, and returns those that exist.
func LockMarks(ctx context.Context, tx Tx, prefix string) (names []string, err error) {
	err = Read(ctx, tx, LockedMarks(prefix, &names)...)
	return names, err
}

// LockedMarks returns the queries of LockMarks, for callers that pass them to Read together with their own.
func LockedMarks(prefix string, names *[]string) []Query {
	// Use two statements, so that the SELECT takes its snapshot after the lock has been acquired.
	return []Query{
		lockMarks(prefix),
		{
			SQL:  "SELECT coalesce(jsonb_agg(roname ORDER BY roname), 'null') FROM pg_replication_origin WHERE starts_with(roname, $1)",
			Args: []any{prefix}, Into: names,
		},
	}
}

func lockMarks(prefix string) Query {
	h := fnv.New64a()
	_, _ = h.Write([]byte(prefix))
	return Query{SQL: "SELECT pg_advisory_xact_lock($1)", Args: []any{int64(h.Sum64())}} //nolint:gosec // any 64 bits will do
}

// MarkFirst creates a mark unless one with the prefix exists, and reports whether it created it. It takes one round trip.
func (s *Server) MarkFirst(ctx context.Context, prefix, name string) (made bool, err error) {
	err = s.Batch(ctx, waitingBriefly(), lockMarks(prefix), Query{
		SQL: `SELECT to_jsonb(CASE WHEN EXISTS (SELECT FROM pg_replication_origin WHERE starts_with(roname, $1)) THEN false
			ELSE pg_replication_origin_create($2) IS NOT NULL END)`,
		Args: []any{prefix, name}, Into: &made,
	})
	return made, err
}

// CreateMark creates a mark in the transaction.
func CreateMark(ctx context.Context, tx Tx, name string) error {
	_, err := tx.Exec(ctx, "SELECT pg_replication_origin_create($1)", name)
	return err
}

// DropMark removes a mark in the transaction.
func DropMark(ctx context.Context, tx Tx, name string) error {
	_, err := tx.Exec(ctx, "SELECT pg_replication_origin_drop($1)", name)
	return err
}
