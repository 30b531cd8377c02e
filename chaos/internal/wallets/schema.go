package wallets

import "fmt"

// stocked is how many wallets exist at the start, all empty.
const stocked = 60

// Schema returns the SQL that every node runs before anything is replicated. It must come after all other DDL,
// because it turns automatic DDL replication on.
func Schema() []string {
	return []string{
		`create schema wallets`,
		`create table wallets.wallet (id int primary key, balance bigint not null, written timestamptz)`,
		`alter table wallets.wallet alter balance set (log_old_value = true, delta_apply_function = spock.delta_apply)`,
		`create table wallets.ledger (id int primary key, node text not null, weight bigint not null)`,
		`create table wallets.branch (id int primary key)`,
		`alter system set spock.enable_ddl_replication = on`,
		`alter system set spock.include_ddl_repset = on`,
		`alter system set spock.allow_ddl_from_functions = on`,
		`select pg_reload_conf()`,
	}
}

// Stock returns the SQL with which one node inserts the first rows.
func Stock() string {
	return fmt.Sprintf(`insert into wallets.wallet select generate_series(1, %d), 0;
		insert into wallets.branch select generate_series(1, 20)`, stocked)
}

// release is a migration in one transaction.
type release struct {
	name       string
	statements []string
	// begun selects whether a node has any of it, complete whether such a node has all of it.
	begun, complete string
}

func releases() []release {
	return []release{{
		// No client writes this table: a later UPDATE would win against the backfill, even without a fault.
		name: "a backfilled column",
		statements: []string{
			`alter table wallets.branch add column code int`,
			`update wallets.branch set code = 7 * id`,
			`alter table wallets.branch alter code set default 0, alter code set not null`,
		},
		begun: `select ` + hasColumn("branch", `attname = 'code'`),
		complete: `select count(*) = 20 and ` + hasColumn("branch", `attname = 'code' and attnotnull and atthasdef`) +
			` from wallets.branch where code = 7 * id`,
	}, {
		name: "a new table",
		statements: []string{
			`create table wallets.fee (id int primary key, cents int not null)`,
			`insert into wallets.fee select g, 5 * g from generate_series(1, 20) g`,
		},
		begun: `select to_regclass('wallets.fee') is not null`,
		complete: `select count(*) = 20 and exists (
				select from spock.tables where relid = 'wallets.fee'::regclass and set_name = 'default')
			from wallets.fee where cents = 5 * id`,
	}, {
		// With NOT NULL, Spock cannot apply the updates of a node that lacks the column, in spite of a default.
		name:       "a column of the wallets",
		statements: []string{`alter table wallets.wallet add column note text`},
		begun:      `select ` + hasColumn("wallet", `attname = 'note'`),
		complete:   `select count(note) = 0 from wallets.wallet`,
	}}
}

func hasColumn(table, condition string) string {
	return `exists (select from pg_attribute where attrelid = 'wallets.` + table + `'::regclass and ` + condition + `)`
}
