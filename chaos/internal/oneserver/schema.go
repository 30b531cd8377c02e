package oneserver

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"healer/chaos/internal/ledger"
)

// Namespace is the schema with the application's tables.
const Namespace = "one"

// The tables, beside the ledger.
const (
	account  = ledger.Accounts
	job      = "job"
	name     = "name"
	parent   = "parent"
	child    = "child"
	register = "register"
	draft    = "draft"
)

const (
	// The first accounts are busy: they take part in most transfers.
	accounts, busyAccounts = 200, 4
	opening                = 1000
	jobs                   = 1000
	registers              = 4
)

// Schema returns the SQL that every node runs before anything is replicated.
func Schema() []string {
	return []string{
		`create schema one`,
		`create table one.ledger (token text primary key, node text not null)`,
		`create table one.account (id int primary key, balance bigint not null)`,
		`create table one.job (id int primary key, runner text)`,
		`create table one.name (token text primary key, name text not null unique)`,
		`create table one.parent (id bigserial primary key, token text not null)`,
		`create table one.child (token text primary key, parent bigint not null references one.parent, parent_token text not null)`,
		`create index on one.child (parent)`,
		`create table one.register (id int primary key, token text not null)`,
		`create table one.draft (id text primary key, state text not null, body text storage external)`,
	}
}

// stock fills the tables.
func stock() string {
	return fmt.Sprintf(`insert into one.account select i, %d from generate_series(0, %d) i;
		insert into one.job select generate_series(0, %d);
		insert into one.register select i, '' from generate_series(0, %d) i`, opening, accounts-1, jobs-1, registers-1)
}

const draftValue = `concat_ws(' ', state, md5(body))`

// allRows selects table, key and value of every row, in one snapshot. A child has the value of its parent.
const allRows = `select 'ledger', token, node from one.ledger
	union all select 'account', id::text, balance::text from one.account
	union all select 'job', id::text, runner from one.job where runner is not null
	union all select 'name', token, name from one.name
	union all select 'parent', token, id || ' of ' || token from one.parent
	union all select 'child', token, parent || ' of ' || parent_token from one.child
	union all select 'register', id::text, token from one.register
	union all select 'draft', id, ` + draftValue + ` from one.draft`

// Read returns the history with what these nodes have now. The clients must have stopped.
func (a *App) Read(ctx context.Context, nodes []string) (h History, err error) {
	h.OneWriter, h.Quorum = a.opts.OneWriter, a.opts.Quorum
	h.Transactions, h.Moves, h.LastError = a.transactions.All(), a.moves.All(), a.troubles.Last().at
	h.Ends, err = ledger.Read(ctx, a.opts.Run, nodes, func(ctx context.Context, conn *pgx.Conn) (ledger.Tables, error) {
		has := ledger.Tables{}
		return has, has.Select(ctx, conn, allRows)
	})
	return h, err
}
