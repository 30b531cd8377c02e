package installed_test

import "testing"

// A question mark says that the lock is only a precaution.
func TestTablesThatAStatementLocks(t *testing.T) {
	t.Parallel()
	l := superusers(t)
	l.Exec("n1", `CREATE SCHEMA others; CREATE TABLE others.t (id int); SET ROLE app; CREATE SCHEMA s; CREATE TYPE mood AS ENUM ('ok');
		CREATE DOMAIN moods AS mood[]; CREATE TABLE t (id int, m moods); CREATE TABLE s."A, b" (id int); CREATE INDEX i ON t (id);
		CREATE TABLE whole (id int) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF whole DEFAULT; RESET ROLE`)
	for sql, want := range map[string]string{
		`ALTER TABLE t ALTER id TYPE bigint`:                                       "t exclusive",
		`alter table if exists only s . "A, b" alter column"id"set data type text`: "A, b exclusive",
		`ALTER TABLE t /* */ RENAME id TO x`:                                       "t exclusive",
		`ALTER TABLE t RENAME TO u`:                                                "t exclusive",
		`ALTER TABLE t ADD x numeric(9, 2),DROP id`:                                "t exclusive",
		`ALTER TABLE t DROP CONSTRAINT c`:                                          "t exclusive",
		`ALTER TABLE t ADD CHECK (id > 0) NOT VALID`:                               "t exclusive",
		`ALTER TABLE t ADD x bigserial`:                                            "t exclusive",
		`ALTER TABLE t ADD x float DEFAULT random()`:                               "t exclusive",
		`ALTER TABLE t ALTER id DROP DEFAULT`:                                      "t exclusive",
		`ALTER TABLE t ENABLE ROW LEVEL SECURITY`:                                  "t exclusive",
		`ALTER TABLE t ADD x int REFERENCES first ON DELETE CASCADE`:               "first share; t exclusive",
		`ALTER TABLE t ADD CONSTRAINT c FOREIGN KEY (a, b) REFERENCES first(a, b)`: "first share; t share",
		`ALTER TABLE whole ATTACH PARTITION t FOR VALUES IN (1)`:                   "t exclusive",
		`ALTER TABLE whole DETACH PARTITION part`:                                  "part exclusive; whole exclusive",
		`CREATE UNIQUE INDEX "on first" ON ONLY public.t USING btree (id)`:         "t share",
		`CREATE UNIQUE INDEX ON t(id)`:                                             "t share",
		`CREATE UNIQUE INDEX CONCURRENTLY ON t (id)`:                               "t share",
		`CREATE TRIGGER "on" AFTER UPDATE OF "a" ON t EXECUTE FUNCTION f()`:        "t share",
		`DROP TRIGGER IF EXISTS x ON s."A, b"`:                                     "A, b exclusive",
		`CREATE POLICY p ON t USING (true)`:                                        "t exclusive",
		`DROP INDEX IF EXISTS i, nothing`:                                          "t exclusive",
		`DROP TABLE IF EXISTS part, s."A, b", nothing CASCADE`:                     "A, b exclusive; part exclusive; whole exclusive",
		`DROP SCHEMA s CASCADE`:                                                    "A, b exclusive",
		`ALTER TYPE mood RENAME VALUE 'ok' TO 'fine'`:                              "t exclusive",
		`ALTER DOMAIN moods SET NOT NULL`:                                          "t exclusive",
		`ALTER TABLE t ADD COLUMN serial text DEFAULT 'not null', ADD "check" int`: "t exclusive?",
		`ALTER TABLE t ADD x numeric(9, 2), SET (fillfactor = 50)`:                 "t exclusive?",
		`CREATE INDEX ON t (id)`:                                                   "t share?",
		`CREATE TABLE new (id int PRIMARY KEY REFERENCES first)`:                   "first share?",
		`ALTER TABLE others.t ADD FOREIGN KEY (id) REFERENCES first`:               "first share?",
		`ALTER TABLE t VALIDATE CONSTRAINT c`:                                      "",
		`ALTER TABLE t RENAME CONSTRAINT c TO d`:                                   "",
		`ALTER TYPE mood ADD VALUE 'new'`:                                          "",
		`ALTER SCHEMA s OWNER TO app`:                                              "",
		`CREATE INDEX CONCURRENTLY ON t (id)`:                                      "",
		`CREATE TABLE new PARTITION OF whole FOR VALUES IN (1)`:                    "",
	} {
		got := l.Text("n1", `SELECT coalesce(string_agg(
				concat(relname, ' ', mode, CASE WHEN NOT needed THEN '?' END), '; ' ORDER BY relname), '')
			FROM healer_ddl.needs_of(healer_ddl.statement_at(convert_to($1, 'UTF8'), 0, true),
				'{"role": "app", "settings": {"search_path": "public"}}') JOIN pg_class ON oid = rel`, sql)
		if got != want {
			t.Errorf("%s locks %q, want %q", sql, got, want)
		}
	}
}
