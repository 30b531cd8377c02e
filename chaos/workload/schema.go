package workload

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"healer/chaos/internal/session"
)

// Namespace is the schema with all tables of the workload.
const Namespace = "healer_chaos"

// Schema returns the SQL that creates the tables for clients on these nodes. It has to be
// run on every node before the tables are replicated, and can be repeated.
//
// The journal has no key on purpose, so that a transaction that is applied twice leaves
// its rows twice. But a table without a key is recovered row by row, with all of the
// transaction. So every second node writes into a ledger with a key instead, and the view
// entries shows both. A TRUNCATE would remove rows that are still being replicated on one
// node but not on another, so each node truncates only a table of its own.
func Schema(nodes ...string) []string {
	all := []string{
		`create schema if not exists ` + Namespace,
		`create table if not exists ` + Namespace + `.journal (
			node text not null, client int not null, sequence bigint not null, op int not null, total int not null)`,
		`create index if not exists journal_sequence on ` + Namespace + `.journal (node, client, sequence)`,
		`create table if not exists ` + Namespace + `.ledger (
			node text not null, client int not null, sequence bigint not null, op int not null, total int not null, tx text not null,
			primary key (node, client, sequence, op))`,
		`create or replace view ` + Namespace + `.entries as
			select node, client, sequence, op, total, xmin::text::bigint as writer from ` + Namespace + `.journal
			union all select node, client, sequence, op, total, xmin::text::bigint from ` + Namespace + `.ledger`,
		`create table if not exists ` + Namespace + `.account (
			node text not null, id int not null, balance bigint not null, tx text not null, primary key (node, id))`,
		`create table if not exists ` + Namespace + `.item (
			id bigint primary key, ` + note + `, v bigint, tx text not null, pad text)`,
	}
	for _, n := range nodes {
		all = append(all, fmt.Sprintf(`create table if not exists %s (id bigint primary key, tx text not null)`, scrap(n)))
	}
	return all
}

// note is a column of item that no client names, so that it can be dropped. It comes before others,
// which then move. And v may be NULL, so that no constraint stops a recovery that leaves it out.
const note = `note text default 'obsolete'`

// Revert gives item its first names and its dropped column back. It has to be run on every node, while
// no write of that table is on its way.
const Revert = `do $$ declare
	item regclass := (select indrelid from pg_index where indexrelid = '` + Namespace + `.item_pkey'::regclass);
	v name := (select attname from pg_attribute where attrelid = item and starts_with(attname, 'v'));
begin
	if v <> 'v' then execute format('alter table %s rename %I to v', item, v); end if;
	if to_regclass('` + Namespace + `.item') is null then execute format('alter table %s rename to item', item); end if;
	if not exists (select from pg_attribute where attrelid = item and attname = 'note') then
		alter table ` + Namespace + `.item add ` + note + `;
	end if;
end $$`

// JournalKey adds a key to the journal. It is for an engine that itself may apply
// transactions twice after a crash: without a key its nodes would differ.
const JournalKey = `alter table ` + Namespace + `.journal add primary key (node, client, sequence, op)`

// Tables returns all tables of clients on these nodes, as SQL.
func Tables(nodes ...string) []string {
	all := []string{"journal", "ledger", "account", "item"}
	for i, t := range all {
		all[i] = pgx.Identifier{Namespace, t}.Sanitize()
	}
	for _, n := range nodes {
		all = append(all, scrap(n))
	}
	return all
}

// scrap returns the table that only the clients of a node write and truncate.
func scrap(node string) string { return pgx.Identifier{Namespace, "scrap_" + node}.Sanitize() }

// Settings returns the settings that servers need for two-phase transactions.
func Settings() map[string]string { return map[string]string{"max_prepared_transactions": "40"} }

// Setup creates the tables on every node. If a list of tables is replicated, they have to
// be added to it before the clients start.
func Setup(ctx context.Context, nodes ...Node) error {
	names := (&Options{Nodes: nodes}).names()
	for _, n := range nodes {
		if err := session.Exec(ctx, n.On, Schema(names...)...); err != nil {
			return fmt.Errorf("workload: the tables on %s: %w", n.Name, err)
		}
	}
	return nil
}
