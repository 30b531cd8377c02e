package tablelock

import (
	"context"
	"slices"
)

// A migration may use half of a node's free connections for its gates, within these bounds.
const (
	fewestGates = 4
	mostGates   = 100
)

// table is one that a migration has asked for, or a part of such a table.
type table struct {
	// ID is its OID on the origin.
	ID      uint32
	Request int64
	// Readable is set if readers need not wait, and Optional if the migration can do without the lock.
	Readable, Optional bool
	// Turn is set if the request is for no table, but to wait for the migration's twins.
	Turn bool

	// Name is the one from before the migration.
	Name string
	// Of is the requested table to which it belongs.
	Of     uint32
	Writes int64
}

// writes has the number of rows that have been written to each table.
type writes map[uint32]int64

const countSQL = `pg_stat_get_tuples_inserted(oid) + pg_stat_get_tuples_updated(oid) + pg_stat_get_tuples_deleted(oid)`

const writesSQL = `SELECT jsonb_object_agg(oid, ` + countSQL + `) FROM pg_class WHERE oid >= 16384 AND relkind = 'r'`

// partsSQL selects the tables $1, and then their partitions and children, the most recently written first.
const partsSQL = `WITH RECURSIVE tree(id, root) AS (
		SELECT id, id FROM unnest($1::oid[]) id
		UNION SELECT inhrelid, root FROM pg_inherits JOIN tree ON inhparent = id WHERE inhrelid <> ALL ($1::oid[]))
	SELECT jsonb_agg(jsonb_build_object('id', id::bigint, 'of', root::bigint, 'name', id::regclass,
			'writes', ` + countSQL + `) ORDER BY id <> root, pg_stat_get_mod_since_analyze(id) DESC, id DESC)
	FROM tree JOIN pg_class ON oid = id WHERE relkind IN ('r', 'p')`

// withParts names the requested tables, and adds their parts, which clients can write without locking the whole.
func withParts(ctx context.Context, origin session, requested []table) (all []table, _ error) {
	err := origin.ask(ctx, &all, partsSQL, array(idsOf(requested)))
	for i, part := range all {
		whole := requested[slices.Index(idsOf(requested), part.Of)]
		all[i].Request = whole.Request
		all[i].Readable = whole.Readable
	}
	return all, err
}

func idsOf(tables []table) (ids []uint32) {
	for _, t := range tables {
		ids = append(ids, t.ID)
	}
	return ids
}

// idle reports whether none of the tables has been written since the count. Without a count it is false.
func (w *writes) idle(tables []table) bool {
	return w != nil && !slices.ContainsFunc(tables, func(t table) bool { return t.Writes != (*w)[t.ID] })
}

// fitting returns the first tables for which there is room. Parts leave half of it for later requests.
func fitting(tables []table, room int) []table {
	for i, t := range tables {
		isPart := t.ID != t.Of
		if i >= room || isPart && i >= room/2 {
			return tables[:i]
		}
	}
	return tables
}
