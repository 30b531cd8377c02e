package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/data/server/wal"
	"healer/internal/sql/schema"
)

// Record applies the schema change that a row of the DDL journal describes, after all preceding changes and in the same
// transaction. Tables that were bound before must not be used afterwards.
func (c *Calls) Record(ctx context.Context, row wal.Tuple) error {
	return c.alter(ctx, func() error { return c.record(ctx, row) })
}

// alter calls run at this point of the transaction, and then forgets all that depends on the definitions of tables.
func (c *Calls) alter(ctx context.Context, run func() error) error {
	if err := c.rowByRow(ctx); err != nil {
		return c.noteError(err)
	}
	c.shapes = shapes{}
	err := run()
	c.indexes = schema.Indexes{}
	c.s.ForgetTables()
	return c.noteError(err)
}

func (a *applier) record(ctx context.Context, row wal.Tuple) error {
	return a.inOrder(ctx, "", func() error { return a.s.record(ctx, row) })
}

// inOrder calls run inside the transaction, after the preceding changes. hint is added to the remedy if it is refused.
func (a *applier) inOrder(ctx context.Context, hint string, run func() error) error {
	a.openTransaction()
	if err := a.drain(ctx); err != nil {
		return err
	}
	if err := run(); err != nil {
		return a.fail(ctx, a.explainRecord(err, hint))
	}
	return nil
}

// record inserts the journal row, whose trigger runs the DDL, and deletes it again. Whatever the trigger writes thus lies
// between the INSERT and the DELETE in the target's WAL, as it does with an apply worker.
func (s *Session) record(ctx context.Context, row wal.Tuple) error {
	batch := &pgconn.Batch{}
	batch.ExecParams(insertRecordSQL(), [][]byte{row[0].Text, row[1].Text}, nil, nil, nil)
	batch.ExecParams(deleteRecordSQL(), [][]byte{row[0].Text}, nil, nil, nil)
	return s.conn.ExecBatch(ctx, batch).Close()
}

func insertRecordSQL() string {
	return "INSERT INTO " + schema.QuoteTable(schema.Journal()) + " VALUES ($1, $2)"
}

func deleteRecordSQL() string {
	return "DELETE FROM ONLY " + schema.QuoteTable(schema.Journal()) + " WHERE id = $1"
}

// explainRecord turns the target's refusal into a Fault, unless it is about locks, resources or the connection.
func (a *applier) explainRecord(err error, hint string) error {
	pg, refused := errors.AsType[*pgconn.PgError](err)
	if !refused || len(pg.Code) != 5 || pg.Code == "55P03" || slices.Contains([]string{"08", "40", "53", "57"}, pg.Code[:2]) {
		return a.s.wrap(fmt.Errorf("transaction %s: %w", a.lsn, err))
	}
	return codes.New("change_rejected").On(a.s.Target.Node).
		Remedy(strings.TrimSpace("on "+a.s.Target.Node+", create the object that this DDL needs, "+
			"or correct the rows on which it fails. "+cmp.Or(hint, pg.Hint))).
		Errorf("cannot run the DDL in transaction %s of %s: %w", a.lsn, a.s.Target.Origin, err)
}
