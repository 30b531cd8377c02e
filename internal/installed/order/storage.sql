-- A row that is inserted again has no old version. These rows stand in for it: each says that a process has lately
-- applied a DELETE to a table, and its xmin says of which peer.
CREATE UNLOGGED TABLE IF NOT EXISTS healer_ddl.deletions (
	relid oid, pid integer, at timestamptz NOT NULL, PRIMARY KEY (relid, pid));
