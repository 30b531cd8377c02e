package spock

// Members implements engine.Enrolling. A row must match the filters of all sets. With spock.include_ddl_repset each
// DDL of a table makes it enter its set anew. As in a recovery, it is taken to have been there since it has its key.
func (Dialect) Members() string {
	return `SELECT r.set_name, t.set_reloid::oid,
		r.replicate_insert AND r.replicate_update AND r.replicate_delete AND r.replicate_truncate
			AND bool_and(t.set_row_filter IS NULL) OVER (PARTITION BY t.set_reloid),
		NULL::text, ARRAY[r.xmin, coalesce((SELECT k.xmin FROM pg_constraint k
			WHERE k.conrelid = t.set_reloid AND k.contype = 'p' AND ` + madeByDDL + `), t.xmin)], NULL::xid
	FROM spock.replication_set_table t JOIN pg_class c ON c.oid = t.set_reloid AND c.relkind = 'r'
	JOIN spock.replication_set r ON r.set_id = t.set_id JOIN spock.local_node l ON l.node_id = r.set_nodeid
	WHERE $1::text[] IS NULL OR r.set_name = ANY ($1::text[])`
}
