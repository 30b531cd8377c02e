package oneserver

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// undone is the state of each draft that its client rolls back.
const undone = "rolled back"

// The pause before an import grows, because most faults come early, and every walsender has to decode each import.
const firstImport, slowestImports = 250 * time.Millisecond, 10 * time.Second

// batch is what a transaction rolls back: small rows, and then one with a value of that size.
type batch struct {
	rows, bytes int
	// open is the time before the rollback, in which the server can stream the batch.
	open time.Duration
}

func (c *client) revise(ctx context.Context, conn *pgx.Conn, t *Transaction) error {
	return batch{rows: c.dice.IntN(5), bytes: c.dice.IntN(8 << 10)}.rollBack(ctx, conn, t)
}

// largeImport reaches a receiver's logical_decoding_work_mem in the middle of a TOAST value, where it has to spill.
func largeImport(ctx context.Context, conn *pgx.Conn, t *Transaction) error {
	return batch{rows: 6000, bytes: 3 << 20, open: 400 * time.Millisecond}.rollBack(ctx, conn, t)
}

// rollBack keeps one draft from before the batch and one from after it.
func (b batch) rollBack(ctx context.Context, conn *pgx.Conn, t *Transaction) error {
	const keep = `insert into one.draft values ($1, 'kept', repeat($1, 300)) returning id, ` + draftValue
	if err := t.put(ctx, conn, draft, keep, t.Token+" before"); err != nil {
		return err
	}
	sql := fmt.Sprintf(`savepoint batch;
		update one.draft set state = '%[2]s' where id = '%[1]s before';
		savepoint part;
		insert into one.draft select '%[1]s ' || i, '%[2]s' from generate_series(1, %[3]d) i;
		insert into one.draft values ('%[1]s large', '%[2]s', repeat('x', %[4]d));
		release part;
		select pg_sleep(%[5]f);
		rollback to batch`, t.Token, undone, b.rows, b.bytes, b.open.Seconds())
	if _, err := conn.Exec(ctx, sql); err != nil {
		return err
	}
	return t.put(ctx, conn, draft, keep, t.Token+" after")
}
