package engine

import (
	"context"

	"healer/internal/sql/schema"
)

// emptySQL looks at relation sizes, which are nonzero as soon as any transaction has written a row. So it needs no
// privileges, and neither row security nor an open transaction can hide data. It ignores the tables of extensions and of
// Healer, which are filled on every node.
const emptySQL = `SELECT to_jsonb(NOT EXISTS (SELECT FROM pg_largeobject_metadata) AND NOT EXISTS (
	SELECT FROM (SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE c.oid >= 16384 AND c.relkind IN ('r', 'm') AND c.relpersistence <> 't' AND n.nspname <> '` + schema.JournalSchema + `'
			AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e') OFFSET 0) own
	WHERE pg_relation_size(own.oid) > 0))`

// Empty reports whether the node's database has no data: no row in any table, replicated or not, and no large object.
func (e *Engine) Empty(ctx context.Context, node string) (empty bool, _ error) {
	s, err := e.server(node)
	if err == nil {
		err = s.JSONOfTables(ctx, &empty, emptySQL)
	}
	return empty, err
}
