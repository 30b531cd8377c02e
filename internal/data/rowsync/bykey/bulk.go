package bykey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/db"
)

const (
	// bulkBytes limits the memory for the rows that a repair writes.
	bulkBytes = 4 << 20
	// bulkRows is how many rows a transaction repairs at most: if one is refused, all are
	// rolled back.
	bulkRows = 200
)

// repairAll writes the rulings about rows of one table. Rows written by one transaction are repaired in
// one transaction, since they share its commit timestamp. The transactions are sent without waiting for
// each other. If one is refused, each of its rows is tried again on its own.
func (v *Verifier) repairAll(ctx context.Context, t *Compared, all []*Ruling) error {
	b := &bulk{Verifier: v, table: t, edits: make([][]edit, len(t.On)), refused: make([][]edit, len(t.On))}
	// Deletions come first: such a row may block another one. Versions that no node has come last.
	for winner := -1; winner <= len(t.On); winner++ {
		won := slices.DeleteFunc(slices.Clone(all), func(m *Ruling) bool { return m.Winner != winner })
		for some := range slices.Chunk(won, v.Policy.Batch) {
			if err := b.collect(ctx, winner, some); err != nil {
				return err
			}
			if err := b.flush(ctx); err != nil {
				return err
			}
		}
	}
	for at, edits := range b.refused {
		if err := v.retry(ctx, t.On[at], edits, all); err != nil {
			return err
		}
	}
	return nil
}

// bulk has, for each replica, the edits that are still to be sent, and those of refused transactions.
type bulk struct {
	*Verifier
	table          *Compared
	edits, refused [][]edit
	bytes          int
}

// collect makes the edits for rulings with the same winner.
func (b *bulk) collect(ctx context.Context, winner int, all []*Ruling) error {
	t := b.table
	if winner >= 0 && winner < len(t.On) {
		return t.On[winner].rows(ctx, t.Columns, winner, suspectsOf(all), func(i int, values [][]byte) error {
			if b.add(all[i], values); b.bytes < bulkBytes {
				return nil
			}
			return b.flush(ctx)
		})
	}
	for _, m := range all {
		var values [][]byte
		if m.given != nil {
			values = m.given.ValuesOf(t.Columns)
		}
		b.add(m, values)
	}
	return nil
}

func (b *bulk) add(m *Ruling, values [][]byte) {
	for _, at := range m.Losers {
		if e := m.edit(at, values); e.sql != "" {
			b.edits[at] = append(b.edits[at], e)
		}
	}
	b.bytes += size(values)
}

func (b *bulk) flush(ctx context.Context) error {
	for at, edits := range b.edits {
		if err := b.write(ctx, b.table.On[at], edits); err != nil {
			return err
		}
		b.edits[at] = nil
	}
	b.bytes = 0
	return nil
}

// write applies the edits on one replica, each under the origin of its author.
func (b *bulk) write(ctx context.Context, r *Replica, edits []edit) error {
	slices.SortStableFunc(edits, func(a, b edit) int {
		return cmp.Or(strings.Compare(a.by.Author, b.by.Author), cmp.Compare(a.by.At, b.by.At))
	})
	for len(edits) > 0 {
		n := slices.IndexFunc(edits, func(e edit) bool { return e.by.Author != edits[0].by.Author })
		if n < 0 {
			n = len(edits)
		}
		if err := r.useOrigin(ctx, edits[0].by.Author); err != nil {
			return err
		}
		if err := b.writeAs(ctx, r, edits[:n]); err != nil {
			return err
		}
		edits = edits[n:]
	}
	return nil
}

// writeAs applies the edits of one author, in a pipeline.
func (b *bulk) writeAs(ctx context.Context, r *Replica, edits []edit) error {
	statements, err := r.prepareAll(ctx, edits)
	if err != nil {
		return err
	}
	var parts [][]edit
	for len(edits) > 0 {
		n := 1
		for n < len(edits) && n < bulkRows && edits[n].by.At == edits[0].by.At {
			n++
		}
		parts, edits = append(parts, edits[:n]), edits[n:]
	}
	pipe := r.Conn.StartPipeline(ctx)
	for i, part := range parts {
		// Only the last commit is flushed, and the others with it.
		begin := `SELECT pg_catalog.pg_replication_origin_xact_setup('0/1', $1)`
		if i < len(parts)-1 {
			begin += `, pg_catalog.set_config('synchronous_commit', 'off', true)`
		}
		pipe.SendQueryParams(begin, [][]byte{[]byte(db.Timestamp(max(part[0].by.At, 1)))}, nil, nil, nil)
		for _, e := range part {
			pipe.SendQueryStatement(statements[e.sql], e.params, nil, nil)
		}
		if err := pipe.Sync(); err != nil {
			return errors.Join(r.Wrap(err), pipe.Close())
		}
	}
	for _, part := range parts {
		if err := b.answers(pipe, part); err != nil {
			return errors.Join(r.Wrap(fmt.Errorf("repair table %s: %w", r.Tab.Name, err)), pipe.Close())
		}
	}
	if err := pipe.Close(); err != nil {
		return r.Wrap(err)
	}
	return nil
}

// answers reads the answers to one transaction.
func (b *bulk) answers(pipe *pgconn.Pipeline, part []edit) error {
	var refused error
	var written []bool
	for {
		res, err := pipe.GetResults()
		switch {
		case isRefusal(err):
			refused = err
			continue
		case err != nil:
			return err
		}
		reader, ok := res.(*pgconn.ResultReader)
		if !ok {
			break // the Sync
		}
		tag, err := reader.Close()
		if isRefusal(err) {
			refused = err
			continue
		}
		if err != nil {
			return err
		}
		written = append(written, tag.RowsAffected() > 0)
	}
	for i, e := range part {
		switch {
		case refused != nil:
			b.refused[e.loser] = append(b.refused[e.loser], e)
		case written[i+1]: // the first answer is to the statement that sets the position
			b.written(e)
		}
	}
	return nil
}

// prepareAll prepares the statements that are new to the session.
func (s *Survivor) prepareAll(ctx context.Context, edits []edit) (map[string]*pgconn.StatementDescription, error) {
	if s.prepared == nil {
		// An earlier verification may have used the connection.
		if err := s.Conn.Exec(ctx, "DEALLOCATE ALL").Close(); err != nil {
			return nil, s.Wrap(err)
		}
		s.prepared = map[string]*pgconn.StatementDescription{}
	}
	for _, e := range edits {
		if s.prepared[e.sql] != nil {
			continue
		}
		desc, err := s.Conn.Prepare(ctx, "healer_repair_"+strconv.Itoa(len(s.prepared)), e.sql, nil)
		if err != nil {
			return nil, s.Wrap(fmt.Errorf("repair table %s: %w", e.Table.Name, err))
		}
		s.prepared[e.sql] = desc
	}
	return s.prepared, nil
}
