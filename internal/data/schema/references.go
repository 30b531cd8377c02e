package schema

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/db"
	"healer/internal/data/keyset"
)

// Reference is a foreign key that points at a table.
type Reference struct {
	// From is the referencing table, as an SQL name.
	From string
	// match is the condition that its row c references the row t.
	match string
}

// referencesQuery also finds the foreign keys that point at a partition of the table, or at a table whose
// partition it is.
const referencesQuery = `
SELECT f.conrelid::regclass::text, string_agg(format('t.%I OPERATOR(%s.%s) c.%I', p.attname, o.oprnamespace::regnamespace, o.oprname, c.attname), ' AND ')
FROM pg_constraint f
CROSS JOIN LATERAL unnest(f.confkey, f.conkey, f.conpfeqop) AS k(parent, child, equals)
JOIN pg_attribute p ON p.attrelid = f.confrelid AND p.attnum = k.parent
JOIN pg_attribute c ON c.attrelid = f.conrelid AND c.attnum = k.child
JOIN pg_operator o ON o.oid = k.equals
WHERE f.contype = 'f' AND f.conparentid = 0 AND f.confrelid IN (
	SELECT $1::regclass UNION SELECT relid FROM pg_partition_ancestors($1::regclass) UNION SELECT relid FROM pg_partition_tree($1::regclass))
GROUP BY f.oid, f.conrelid ORDER BY 1`

// ReadReferences reads the foreign keys that point at a table, in a session with TextSettings.
func ReadReferences(ctx context.Context, conn *pgconn.PgConn, t *Table) (out []Reference, err error) {
	got, err := db.Query(ctx, conn, referencesQuery, []byte(t.SQL()))
	if err != nil {
		return nil, fmt.Errorf("read the foreign keys to %s: %w", t.Name, err)
	}
	for _, r := range got {
		out = append(out, Reference{From: string(r[0]), match: string(r[1])})
	}
	return out, nil
}

// Referenced calls found with the index of each key whose row another row references.
func (r Reference) Referenced(ctx context.Context, conn *pgconn.PgConn, t *Table, key []KeyColumn, keys []keyset.Key, found func(int)) error {
	got, err := db.Query(ctx, conn, "SELECT k.i FROM "+JoinKeys(t, key)+" WHERE EXISTS (SELECT FROM "+r.From+" AS c WHERE "+r.match+
		" AND (c.tableoid, c.ctid) <> (t.tableoid, t.ctid))", KeyArrays(keys)...)
	if err != nil {
		return fmt.Errorf("look for rows of %s that reference %s: %w", r.From, t.Name, err)
	}
	for _, row := range got {
		var i int64
		if err := db.Numbers(row, &i); err != nil {
			return err
		}
		found(int(i - 1))
	}
	return nil
}
