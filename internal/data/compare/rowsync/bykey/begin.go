package bykey

import (
	"context"
	"maps"
	"slices"
	"strconv"

	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
)

// Begin opens a transaction that is not replicated, with the origin and commit time of the write by. It is for repairs that
// differ from node to node. The caller is responsible for passing the gate.
func (s *Survivor) Begin(ctx context.Context, by keyset.Stamp) error {
	if err := s.useOrigin(ctx, by.Author); err != nil {
		return err
	}
	batch := stamped(by)
	batch.ExecParams("BEGIN", nil, nil, nil, nil)
	return s.Conn.ExecBatch(ctx, batch).Close()
}

// Restamp changes the commit time of the transaction that Begin has opened.
func (s *Survivor) Restamp(ctx context.Context, at int64) error {
	return s.Conn.ExecBatch(ctx, stamped(keyset.Stamp{At: at})).Close()
}

// WriteEach runs single-row statements, each in its own transaction like those of Begin, with one round trip for each origin.
// An answer without a row means that the statement wrote nothing.
func (s *Survivor) WriteEach(ctx context.Context, statements []db.Statement, by []keyset.Stamp) ([]db.Answer, error) {
	byAuthor := map[string][]int{}
	for i, stamp := range by {
		byAuthor[stamp.Author] = append(byAuthor[stamp.Author], i)
	}
	out := make([]db.Answer, len(statements))
	for _, author := range slices.Sorted(maps.Keys(byAuthor)) {
		if err := s.useOrigin(ctx, author); err != nil {
			return nil, err
		}
		var some []db.Statement
		for _, i := range byAuthor[author] {
			params := append(slices.Clip(statements[i].Params), []byte(db.Timestamp(max(by[i].At, 1))))
			some = append(some, db.Statement{
				SQL: statements[i].SQL + " RETURNING pg_catalog.pg_replication_origin_xact_setup('0/1', $" + strconv.Itoa(len(params)) + ")", Params: params,
			})
		}
		for i, answer := range db.Ask(ctx, s.Conn, some...) {
			out[byAuthor[author][i]] = answer
		}
	}
	return out, nil
}
