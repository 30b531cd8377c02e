package schema

// RepackSchema selects the OID of the schema in which pg_repack keeps its functions, and its work on the tables of one
// node. It selects nothing where that extension is not installed, since the name is then the application's.
const RepackSchema = `(SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = 'repack'
	AND EXISTS (SELECT FROM pg_catalog.pg_extension WHERE extname = 'pg_repack'))`
