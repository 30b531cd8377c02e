package bykey

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/repair/integrity"
	"healer/internal/sql/db"
)

const (
	// bulkBytes limits the memory for the rows that a repair writes.
	bulkBytes = 4 << 20
	// bulkRows is the most rows that one transaction repairs. If one of them is rejected, all are rolled back.
	bulkRows = 200
)

// bulk writes the edits of one table. Rows that were written by one transaction are repaired in one transaction, since they
// share its commit timestamp. The transactions are pipelined.
type bulk struct {
	*Verifier
	table *Compared
	step  int
	// rows is how many rows a transaction has at most.
	rows int
	// edits are still to be sent, and bytes is their size.
	edits []edit
	bytes int
	// refused are the edits of transactions that a constraint has refused.
	refused []refusal
}

// repair writes the decisions to the losing replicas.
func (b *bulk) repair(ctx context.Context, all []*Decision) (err error) {
	t := b.table
	if t.Whole && !b.contests && len(all) > 0 && all[0].given == nil { // if duplicates may be deleted, the outcome of each row is reported
		all, err = t.addCopies(ctx, all)
		if err != nil {
			return err
		}
	}
	// Go through the deletions, then each replica as the winner, and last the versions that no node has.
	for winner := -1; winner <= len(t.On); winner++ {
		won := slices.DeleteFunc(slices.Clone(all), func(m *Decision) bool { return m.source() != winner })
		for some := range slices.Chunk(won, b.Policy.Batch) {
			if err := b.collect(ctx, winner, some); err != nil {
				return err
			}
			if err := b.flush(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// source returns the index of the replica that has the version to write. It is -1 for a deletion, and len(Table.On) if the
// version is in given.
func (m *Decision) source() int {
	if m.given != nil {
		return len(m.Table.On)
	}
	return m.Winner
}

// collect builds the edits for decisions that have the same winner.
func (b *bulk) collect(ctx context.Context, winner int, all []*Decision) error {
	t := b.table
	if winner >= 0 && winner < len(t.On) && !t.Whole {
		return t.On[winner].rows(ctx, t.Columns, winner, suspectsOf(all), func(i int, values [][]byte) error {
			b.add(all[i], values)
			if b.bytes < bulkBytes {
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

func (b *bulk) add(m *Decision, values [][]byte) {
	for _, at := range m.Losers {
		if e := m.edit(at, values); e.sql != "" {
			e.step = b.step
			b.edits = append(b.edits, e)
		}
	}
	b.bytes += size(values)
}

// flush sends the collected edits. It uses only the losers' sessions, because the winner's may still be returning rows.
func (b *bulk) flush(ctx context.Context) error {
	edits, err := b.table.withEffects(ctx, b.edits)
	b.edits, b.bytes = nil, 0
	if err != nil {
		return err
	}
	return b.send(ctx, edits)
}

// send applies edits on their replicas, each under the repair origin for the node that made the winning write.
func (b *bulk) send(ctx context.Context, edits []edit) error {
	edits, held, err := b.table.holdParents(ctx, edits)
	if err != nil {
		return err
	}
	b.refused = append(b.refused, held...)
	slices.SortStableFunc(edits, func(a, b edit) int {
		return cmp.Or(cmp.Compare(a.loser, b.loser), strings.Compare(a.by.Author, b.by.Author), cmp.Compare(a.by.At, b.by.At))
	})
	for _, some := range runs(edits, len(edits), func(a, b edit) bool { return a.loser == b.loser && a.by.Author == b.by.Author }) {
		r := some[0].replica()
		if err := r.useOrigin(ctx, some[0].by.Author, b.Survivors...); err != nil {
			return err
		}
		if err := b.writeAs(ctx, r, some); err != nil {
			return r.repairFailed(err)
		}
	}
	return nil
}

// runs splits a list into runs of consecutive elements that are alike, each at most most long.
func runs[T any](all []T, most int, alike func(a, b T) bool) (out [][]T) {
	for len(all) > 0 {
		n := 1
		for n < len(all) && n < most && alike(all[0], all[n]) {
			n++
		}
		out, all = append(out, all[:n]), all[n:]
	}
	return out
}

// transaction holds some edits, the checks of their foreign keys, and the statements for both.
type transaction struct {
	edits      []edit
	checks     []integrity.Check
	statements []db.Statement
}

func (r *Replica) transaction(edits []edit) transaction {
	tx := transaction{edits: edits, checks: r.guard.Checks(effects(edits))}
	for _, e := range edits {
		tx.statements = append(tx.statements, db.Statement{SQL: e.sql, Params: e.params})
	}
	for _, c := range tx.checks {
		tx.statements = append(tx.statements, c.Assertion())
	}
	return tx
}

// writeAs applies edits that have the same origin, in a pipeline.
func (b *bulk) writeAs(ctx context.Context, r *Replica, edits []edit) error {
	var all []transaction
	for _, some := range runs(edits, b.rows, func(a, b edit) bool { return a.by.At == b.by.At && a.follows == b.follows }) {
		tx := r.transaction(some)
		if err := r.prepareAll(ctx, tx.statements); err != nil {
			return err
		}
		all = append(all, tx)
	}
	pipe := r.Conn.StartPipeline(ctx)
	for i, tx := range all {
		// Only the last commit waits for a WAL flush, which makes the earlier ones durable too.
		begin := `SELECT pg_catalog.pg_replication_origin_xact_setup($1, $2)`
		if i < len(all)-1 {
			begin += `, pg_catalog.set_config('synchronous_commit', 'off', true)`
		}
		pipe.SendQueryParams(begin, originAt(tx.edits[0].by, tx.edits[0].follows), nil, nil, nil)
		for _, s := range tx.statements {
			pipe.SendQueryStatement(r.prepared[s.SQL], s.Params, nil, nil)
		}
		if err := pipe.Sync(); err != nil {
			return errors.Join(err, pipe.Close())
		}
	}
	for _, tx := range all {
		if err := b.answers(pipe, tx); err != nil {
			return errors.Join(err, pipe.Close())
		}
	}
	return pipe.Close()
}

// answers reads from the pipeline the server's results for the statements of one repair transaction.
func (b *bulk) answers(pipe *pgconn.Pipeline, tx transaction) error {
	var refused error
	var written []bool // the first answer is for pg_replication_origin_xact_setup
	for {
		res, err := pipe.GetResults()
		reader, isResult := res.(*pgconn.ResultReader)
		if err == nil && !isResult {
			break // the Sync
		}
		var tag pgconn.CommandTag
		if err == nil {
			tag, err = reader.Close()
		}
		if check := len(written) - 1 - len(tx.edits); err != nil && check >= 0 && check < len(tx.checks) {
			err = tx.checks[check].Explain(err)
		}
		switch {
		case isRefusal(err):
			refused = err
		case err != nil:
			return err
		default:
			written = append(written, tag.RowsAffected() > 0)
		}
	}
	for i, e := range tx.edits {
		switch {
		case refused != nil:
			b.refused = append(b.refused, refusal{edit: e, err: refused})
		case written[i+1]:
			b.written(e)
		}
	}
	return nil
}

// prepareAll prepares the statements that are new to the session.
func (s *Survivor) prepareAll(ctx context.Context, statements []db.Statement) error {
	if s.prepared == nil {
		// An earlier verification may have used the connection.
		if err := db.Deallocate(ctx, s.Conn); err != nil {
			return err
		}
		s.prepared = map[string]*pgconn.StatementDescription{}
	}
	for _, st := range statements {
		if s.prepared[st.SQL] != nil {
			continue
		}
		desc, err := s.Conn.Prepare(ctx, "healer_repair_"+strconv.Itoa(len(s.prepared)), st.SQL, nil)
		if err != nil {
			return err
		}
		s.prepared[st.SQL] = desc
	}
	return nil
}
