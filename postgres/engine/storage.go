package engine

import (
	"context"
	"slices"
)

// Storage holds the catalog state that reveals changes to a table's rows which logical decoding does not show.
type Storage struct {
	// Files lists the relfilenodes of the table or its partitions. A rewrite or a TRUNCATE replaces one.
	Files []uint32 `json:"files,omitempty"`
	// Attached lists the partitions that were standalone tables before, and so may have brought rows with them.
	Attached []uint32 `json:"attached,omitempty"`
	// Filled lists the columns that were added with a default, which the node has computed for all existing rows.
	Filled []string `json:"filled,omitempty"`
}

// Since describes how rows may have changed since the earlier state was; empty if there is no sign of a change.
func (s Storage) Since(was Storage) string {
	switch {
	case !subset(was.Files, s.Files):
		return "the table or one of its partitions was rewritten, truncated or removed"
	case !subset(s.Attached, was.Attached):
		return "a partition was attached to the table"
	case !subset(s.Filled, was.Filled):
		return "a column with a default was added to the table"
	}
	return ""
}

func subset[T comparable](some, all []T) bool {
	return slices.Equal(some, all) || !slices.ContainsFunc(some, func(v T) bool { return !slices.Contains(all, v) })
}

// storageSQL locks no table. It dates a table's creation by its row type.
const storageSQL = `SELECT coalesce(jsonb_object_agg((SELECT n.nspname || '.' || c.relname
			FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = t.oid),
		jsonb_build_object('files', t.files, 'attached', t.attached, 'filled', t.filled)), '{}')
	FROM (
		SELECT up.oid, array_agg(DISTINCT l.relfilenode::bigint) FILTER (WHERE l.relkind = 'r') AS files,
			array_agg(DISTINCT l.oid::bigint) FILTER (WHERE l.oid <> up.oid AND NOT
				(SELECT i.xmin FROM pg_inherits i WHERE i.inhrelid = l.oid LIMIT 1) = (SELECT y.xmin FROM pg_type y WHERE y.oid = l.reltype)) AS attached,
			array_agg(DISTINCT a.attname) FILTER (WHERE a.attname IS NOT NULL) AS filled
		FROM pg_class l
		CROSS JOIN LATERAL (SELECT l.oid UNION SELECT relid::oid FROM pg_partition_ancestors(l.oid) WHERE l.relispartition) up
		LEFT JOIN pg_attribute a ON a.attrelid = l.oid AND a.atthasmissing AND NOT a.attisdropped
		WHERE l.relkind IN ('r', 'p') AND l.relpersistence = 'p' AND l.oid >= 16384 GROUP BY up.oid) t`

// Storages returns the Storage of the node's tables, by schema.name.
func (e *Engine) Storages(ctx context.Context, node string) (out map[string]Storage, _ error) {
	s, err := e.server(node)
	if err != nil {
		return nil, err
	}
	err = s.JSON(ctx, &out, storageSQL)
	return out, err
}
