package schemachange_test

import (
	"strings"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// Each migration corrects rows for a change, in a transaction that the other nodes cannot apply without another of its changes.
func TestRowsAreCorrectedForAChange(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	migrations := []struct{ table, create, migrate, after, want string }{
		{
			"shorter", `CREATE TABLE @ (id int PRIMARY KEY, v text); INSERT INTO @ VALUES (1, 'too long'), (2, 'ok'); CREATE VIEW of_@ AS SELECT v FROM @`,
			`ALTER TABLE @ ADD note text; UPDATE @ SET v = left(v, 3) WHERE id = 1; DROP VIEW of_@; ALTER TABLE @ ALTER v TYPE varchar(3);
			CREATE VIEW of_@ AS SELECT v FROM @`, `UPDATE @ SET note = 'n' WHERE id = 2`, "(1,too,)(2,ok,n)",
		},
		{
			"nullable", `CREATE TABLE @ (id int PRIMARY KEY, n text NOT NULL DEFAULT ''); INSERT INTO @ VALUES (1, '1'), (2, ''), (3, '?')`,
			`ALTER TABLE @ ALTER n DROP NOT NULL; UPDATE @ SET n = NULL WHERE id > 1;
			ALTER TABLE @ ALTER n DROP DEFAULT, ALTER n TYPE int USING n::int, ALTER n SET DEFAULT 0`, `INSERT INTO @ VALUES (4)`, "(1,1)(2,)(3,)(4,0)",
		},
		{
			"relabelled", `CREATE TYPE state AS ENUM ('a', 'gone'); CREATE TABLE @ (id int PRIMARY KEY, s state DEFAULT 'a'); INSERT INTO @ VALUES (1, 'a'), (2, 'gone')`,
			`ALTER TABLE @ ADD note text; UPDATE @ SET s = 'a' WHERE s = 'gone'; ALTER TYPE state RENAME TO state_old; CREATE TYPE state AS ENUM ('a', 'b');
			ALTER TABLE @ ALTER s DROP DEFAULT, ALTER s TYPE state USING s::text::state, ALTER s SET DEFAULT 'a'; DROP TYPE state_old`,
			`INSERT INTO @ VALUES (3, 'b')`, "(1,a,)(2,a,)(3,b,)",
		},
		{
			"keyed", `CREATE TABLE @ (a int, b int); ALTER TABLE @ REPLICA IDENTITY FULL; INSERT INTO @ VALUES (1, 1), (1, 1), (2, 2)`,
			`ALTER TABLE t ADD note text; INSERT INTO t VALUES (1, 'a', 'n'); DELETE FROM @ x USING @ y WHERE x.ctid > y.ctid AND x.a = y.a;
			ALTER TABLE @ ADD PRIMARY KEY (a), REPLICA IDENTITY DEFAULT`, `UPDATE @ SET b = 3 WHERE a = 2`, "(1,1)(2,3)",
		},
		{
			"rekeyed", `CREATE TABLE @ (id int PRIMARY KEY, v text); INSERT INTO @ VALUES (1, 'a'), (2, 'b'), (3, 'c')`,
			`ALTER TABLE @ ADD code text; UPDATE @ SET code = 'k' || id; ALTER TABLE @ DROP id, ADD PRIMARY KEY (code)`,
			`UPDATE @ SET v = 'later' WHERE code = 'k2'; DELETE FROM @ WHERE code = 'k3'; INSERT INTO @ VALUES ('new', 'k4')`, "(a,k1)(later,k2)(new,k4)",
		},
	}
	var create []string
	for _, m := range migrations {
		create = append(create, strings.ReplaceAll(m.create, "@", m.table))
	}
	l := newLab(t, localpg.Options{Schema: create})
	for _, m := range migrations {
		l.Log(m.table)
		l.Exec("n1", strings.ReplaceAll(m.migrate, "@", m.table))
		l.Exec("n1", strings.ReplaceAll(m.after, "@", m.table))
		l.synced()
		l.all(`TABLE `+m.table, m.want)
	}
}

// Without a key, the clients of the other nodes could not update the table.
func TestOldKeyStaysUntilTheNewOneIsMade(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TABLE a (id int PRIMARY KEY, v text); CREATE TABLE b (id int PRIMARY KEY, tenant int NOT NULL, v text);
		INSERT INTO a VALUES (1, 'o'); INSERT INTO b VALUES (1, 7, 'o'), (2, 7, 'o')`}})

	l.Log("changes that were logged by the old key need that as the replica identity")
	l.Exec("n1", `ALTER TABLE b DROP CONSTRAINT b_pkey, ADD PRIMARY KEY (id, tenant)`)
	l.Exec("n2", `UPDATE b SET v = 'n2' WHERE id = 1; DELETE FROM b WHERE id = 2`)
	l.fails("the replica identity does not include the key")
	l.Exec("n1", `CREATE UNIQUE INDEX old_key ON b (id); ALTER TABLE b REPLICA IDENTITY USING INDEX old_key`)
	l.synced()
	l.Exec("n1", `ALTER TABLE b REPLICA IDENTITY DEFAULT; DROP INDEX old_key`)
	l.synced()
	l.all(`TABLE b`, "(1,7,n2)")

	l.Log("a copy takes the key's name before the other nodes have its values")
	l.Exec("n1", `ALTER TABLE a ADD wide bigint; UPDATE a SET wide = id; ALTER TABLE a DROP id; ALTER TABLE a RENAME wide TO id; ALTER TABLE a ADD PRIMARY KEY (id)`)
	l.fails("contains null values")
	l.Exec("n2", `UPDATE a SET v = 'n2' WHERE id = 1`)
}

func TestNewTableIsFilledAlthoughATypeIsRefused(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{})
	l.Silently("n2", `INSERT INTO t VALUES (1, 'too long')`)
	l.Exec("n1", `ALTER TABLE t ALTER v TYPE varchar(3); CREATE TABLE fresh (id int PRIMARY KEY); INSERT INTO fresh VALUES (1)`)
	l.fails("value too long")
	l.Exec("n2", `INSERT INTO fresh VALUES (2)`)
	l.all(`TABLE fresh`, "(1)(2)")
}
