package pgtest

// Repack installs a stand-in for the extension pg_repack. It writes to the catalog, because before PostgreSQL 18 a
// control file can only be in the installation, which tests share.
const Repack = `INSERT INTO pg_extension (oid, extname, extowner, extnamespace, extrelocatable, extversion)
VALUES (pg_nextoid('pg_extension', 'oid', 'pg_extension_oid_index'), 'pg_repack', 10, 2200, false, '1');
CREATE SCHEMA repack;
CREATE FUNCTION repack.repack_trigger() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN RETURN NULL; END';
ALTER EXTENSION pg_repack ADD SCHEMA repack;
ALTER EXTENSION pg_repack ADD FUNCTION repack.repack_trigger();`

// Repacking returns the statements with which pg_repack begins its work on a table.
func Repacking(table string) string {
	return `CREATE TABLE repack.log_1 (id bigserial PRIMARY KEY, row ` + table + `);
CREATE TRIGGER repack_trigger AFTER INSERT OR DELETE OR UPDATE ON ` + table + `
	FOR EACH ROW EXECUTE FUNCTION repack.repack_trigger();
ALTER TABLE ` + table + ` ENABLE ALWAYS TRIGGER repack_trigger;`
}
