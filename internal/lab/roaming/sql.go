package roaming

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"healer/chaos/history"
)

// The tables. Each has its own kind of client.
const (
	// counter has rows that are only updated.
	counter = "roaming.counter"
	// item and keyless have rows that are also deleted and inserted again.
	item    = "roaming.item"
	keyless = "roaming.keyless"
	// account has the rows of the tenants.
	account = "roaming.account"
)

// Schema returns the SQL that every node runs before anything is replicated.
func Schema() []string {
	const columns = `client int, id int, value int not null, number int not null`
	all := []string{
		`create schema roaming`,
		`create table roaming.ledger (client int, number int, primary key (client, number))`,
		`create table ` + keyless + ` (` + columns + `)`,
		`alter table ` + keyless + ` replica identity full`,
	}
	for _, table := range []string{counter, item, account} {
		all = append(all, `create table `+table+` (`+columns+`, primary key (client, id))`)
	}
	return all
}

// lockSQL waits for the end of a transaction that the client has given up on this node. Until then it may yet commit.
const lockSQL = `select pg_advisory_xact_lock(hashtext('roaming'), $1)`

// rowsSQL is an expression for the rows of client $1.
func (c *client) rowsSQL() string {
	return fmt.Sprintf(`(select json_agg(r order by id, number) from %s r where client = $1)`, c.table)
}

// read returns the client's rows, and its ledger from that number on.
func (c *client) read(ctx context.Context, conn *pgx.Conn, from int) (State, error) {
	const ledgerSQL = `array(select number from roaming.ledger where client = $1 and number >= $2)`
	var s State
	var b pgx.Batch
	b.Queue(lockSQL, c.id)
	b.Queue(`select `+c.rowsSQL()+`, `+ledgerSQL, c.id, from).QueryRow(func(row pgx.Row) error {
		return row.Scan(&s.Rows, &s.Ledger)
	})
	err := conn.SendBatch(ctx, &b).Close()
	return s, err
}

// transact makes a write, and fills in what it has left.
func (c *client) transact(ctx context.Context, conn *pgx.Conn, w *Write) (history.Outcome, error) {
	var b pgx.Batch
	b.Queue(`begin`)
	b.Queue(lockSQL, c.id)
	b.Queue(`insert into roaming.ledger values ($1, $2)`, c.id, w.Number)
	for i, id := range w.IDs {
		const where = ` where client = $1 and id = $2`
		switch w.Command {
		case insertRows:
			b.Queue(`insert into `+c.table+` values ($1, $2, $3, $4)`, c.id, id, w.Amounts[i], w.Number)
		case updateRows:
			b.Queue(`update `+c.table+` set value = value + $3, number = $4`+where, c.id, id, w.Amounts[i], w.Number)
		case deleteRows:
			b.Queue(`delete from `+c.table+where, c.id, id)
		}
	}
	b.Queue(`select `+c.rowsSQL(), c.id).QueryRow(func(row pgx.Row) error { return row.Scan(&w.Left) })
	if err := conn.SendBatch(ctx, &b).Close(); err != nil {
		return history.Failed, err
	}
	_, err := conn.Exec(ctx, `commit`)
	if err == nil {
		return history.Committed, nil
	}
	// Only an ERROR has rolled it back. A session may be ended after its commit.
	var told *pgconn.PgError
	if errors.As(err, &told) && told.SeverityUnlocalized == "ERROR" {
		return history.Failed, err
	}
	return history.Unknown, err
}
