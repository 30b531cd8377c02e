package roaming

import (
	"context"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/internal/session"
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

// Shape is a view of what all nodes must agree on besides the clients' rows.
const Shape = "roaming.shape"

const shapeSQL = `select concat_ws(' ', table_name, column_name, data_type, is_nullable)
		from information_schema.columns where table_schema = 'roaming'
	union all select indexdef from pg_indexes where schemaname = 'roaming'
	union all select pg_get_constraintdef(oid) from pg_constraint
		where connamespace = to_regnamespace('roaming') and contype = 'c'
	union all select change from roaming.release
	union all select owner from roaming.name`

// Schema returns the SQL that every node runs before anything is replicated.
func Schema() []string {
	const columns = `client int, id int, value int not null, number int not null, note int`
	all := []string{
		`create schema roaming`,
		`create table roaming.ledger (client int, number int, primary key (client, number))`,
		`create table roaming.release (change text primary key, tables text[] not null)`,
		`create table roaming.name (id uuid primary key, name text not null unique, owner text not null)`,
		`create table roaming.mention (id uuid primary key, name uuid not null references roaming.name)`,
		`create view ` + Shape + ` (line) as ` + shapeSQL,
		`create table ` + keyless + ` (` + columns + `)`,
		`alter table ` + keyless + ` replica identity full`,
	}
	for _, table := range []string{counter, item, account} {
		all = append(all,
			`create table `+table+` (`+columns+`, mail text not null unique,
				label text generated always as ('#' || number::text) stored, primary key (client, id))`,
			`create table `+entries(table)+` (client int, id int, number int, primary key (client, id, number),
				foreign key (client, id) references `+table+` on delete cascade)`)
	}
	return all
}

// entries returns the table that has a child for each write to a row of a table with a key.
func entries(table string) string { return table + "_entry" }

// lockSQL waits for the end of a transaction that the client has given up on this node. Until then it may yet commit.
const lockSQL = `select pg_advisory_xact_lock(hashtext('roaming'), $1)`

// read returns the client's rows, and its ledger from that number on.
func (c *client) read(ctx context.Context, conn *pgx.Conn, from int) (State, error) {
	const ledgerSQL = `array(select number from roaming.ledger where client = $1 and number >= $2)`
	var s State
	f, err := readForm(ctx, conn, c.table)
	if err != nil {
		return s, err
	}
	var b pgx.Batch
	b.Queue(lockSQL, c.id)
	b.Queue(`select `+f.rowsSQL()+`, `+ledgerSQL, c.id, from).QueryRow(func(row pgx.Row) error {
		return row.Scan(&s.Rows, &s.Ledger)
	})
	f.confirm(&b)
	err = conn.SendBatch(ctx, &b).Close()
	return s, err
}

// transact makes a write, and fills in what it has left.
func (c *client) transact(ctx context.Context, conn *pgx.Conn, w *Write) (history.Outcome, error) {
	f, err := readForm(ctx, conn, c.table)
	if err != nil {
		return history.Failed, err
	}
	w.Changes = f.changes
	var b pgx.Batch
	b.Queue(`begin`)
	b.Queue(lockSQL, c.id)
	b.Queue(`insert into roaming.ledger values ($1, $2)`, c.id, w.Number)
	for i, id := range w.IDs {
		switch w.Command {
		case insertRows:
			b.Queue(f.insertSQL(), c.id, id, w.Amounts[i], w.Number)
		case updateRows:
			b.Queue(f.updateSQL(), c.id, id, w.Amounts[i], w.Number)
		case deleteRows:
			b.Queue(`delete from `+f.name()+whereSQL, c.id, id)
		}
		if c.table != keyless && w.Command != deleteRows {
			b.Queue(`insert into `+entries(c.table)+` select client, id, $3 from `+f.name()+whereSQL, c.id, id, w.Number)
		}
	}
	b.Queue(`select `+f.rowsSQL(), c.id).QueryRow(func(row pgx.Row) error { return row.Scan(&w.Left) })
	f.confirm(&b)
	if err := conn.SendBatch(ctx, &b).Close(); err != nil {
		return history.Failed, err
	}
	return session.Commit(ctx, conn)
}
