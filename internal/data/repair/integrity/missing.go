package integrity

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// IndexCorrupt is the code of the fault for an index that hides rows.
const IndexCorrupt = "index_corrupt"

const (
	// mostScanned is the largest table, in bytes, that is scanned when there is no reason to doubt its index. Replication may
	// be stopped during the scan.
	mostScanned = 1 << 30
	// scansBeforeAudit is how many times a session scans a table for specific keys. After that it looks up every row in the
	// index once, which costs about the same and makes further scans unnecessary. This keeps the cost of a large repair
	// linear.
	scansBeforeAudit = 16
)

// indexState is what a session has found out about the index of a table's key.
type indexState struct {
	scans int
	// damage is set once a hidden row has been found. sound is set once every row has been found through the index.
	damage *topology.Fault
	sound  bool
}

func stateOf(conn *pgconn.PgConn, t *schema.Table, key []schema.KeyColumn) *indexState {
	name := "healer index " + t.SQL() + " " + schema.ColumnList(schema.KeyNames(key))
	state, known := conn.CustomData()[name].(*indexState)
	if !known {
		state = &indexState{}
		conn.CustomData()[name] = state
	}
	return state
}

// ConfirmMissing scans a table without its index, after index lookups have found no rows for the keys. It returns a fault if
// the index hides a row, as can happen when a collation has changed; none of the rows may then count as missing. The session
// must have enable_seqscan off, and no open transaction.
func ConfirmMissing(ctx context.Context, conn *pgconn.PgConn, node string, t *schema.Table, key []schema.KeyColumn, keys []keyset.Key) (damage *topology.Fault, err error) {
	state := stateOf(conn, t, key)
	if len(keys) == 0 {
		return nil, nil //nolint:nilnil // no damage is a valid result
	}
	if state.sound || state.damage != nil {
		return state.damage, nil
	}
	audit := state.scans == scansBeforeAudit
	if audit {
		keys = nil
	}
	got, err := db.AskAll(ctx, conn, db.Statement{SQL: "BEGIN"}, db.Statement{SQL: "SET LOCAL enable_hashjoin = on"},
		hiddenRow(t, key, keys), db.Statement{SQL: "ROLLBACK"})
	if err != nil {
		return nil, fmt.Errorf("cannot check whether an index of %s is missing entries: %w", t.Name, err)
	}
	state.scans++
	if len(got[2]) == 0 {
		state.sound = audit
		return nil, nil //nolint:nilnil // no damage is a valid result
	}
	state.damage = codes.New(IndexCorrupt).On(node).
		Remedyf("on %s: REINDEX TABLE %s, and check the other indexes with pg_amcheck", node, t.SQL()).
		Errorf("an index of %s is corrupt: it does not find the existing row (%s), and may hide others, so Healer "+
			"does not repair rows that seem to be missing from this table on this node",
			t.Name, strings.Join(new(keyset.Table).KeyOf(got[2][0]), ", "))
	return state.damage, nil
}

// hiddenRow selects, in one snapshot, the key of a row that is in the heap but that an index lookup does not find. It checks
// the given keys, or all rows if keys is nil. TABLESAMPLE is the only way to rule out every index.
func hiddenRow(t *schema.Table, key []schema.KeyColumn, keys []keyset.Key) db.Statement {
	var arrays, names, wanted, lookup []string
	for i, c := range key {
		n, column := strconv.Itoa(i+1), schema.QuoteIdent(c.Name)
		value := "t." + column
		if keys != nil {
			value = "k.k" + n + "::" + c.Type
		}
		arrays, names = append(arrays, "$"+n+"::text[]"), append(names, "k"+n)
		wanted = append(wanted, "t."+column+" "+c.EqualityOperator+" "+value)
		lookup = append(lookup, "l."+column+" "+c.EqualityOperator+" "+value)
	}
	from := t.Only() + " AS t TABLESAMPLE SYSTEM (100)"
	if keys != nil {
		from += " JOIN unnest(" + strings.Join(arrays, ", ") + ") AS k(" + strings.Join(names, ", ") + ") ON " + strings.Join(wanted, " AND ")
	}
	// MATERIALIZED hides the LIMIT from the planner, which would otherwise expect an early hit and choose nested loops.
	return db.Statement{
		SQL: "WITH hidden AS MATERIALIZED (SELECT " + schema.ColumnList(schema.KeyNames(key)) + " FROM " + from + " WHERE " + worthScanning(t, key) +
			" AND NOT EXISTS (SELECT FROM " + t.Only() + " AS l WHERE " + strings.Join(lookup, " AND ") + " OFFSET 0)) SELECT * FROM hidden LIMIT 1",
		Params: schema.KeyArrays(keys),
	}
}

// worthScanning returns the SQL condition that the table is small enough to scan, or that a collation of its key has a
// different version from the one that PostgreSQL recorded.
func worthScanning(t *schema.Table, key []schema.KeyColumn) string {
	table := db.QuoteLiteral(t.SQL()) + "::regclass"
	return `(SELECT coalesce((SELECT sum(pg_relation_size(relid)) FROM pg_partition_tree(` + table + `)), pg_relation_size(` + table + `)) <= ` +
		strconv.Itoa(mostScanned) + ` OR EXISTS (SELECT FROM pg_attribute a JOIN pg_collation c ON c.oid = a.attcollation
	WHERE a.attrelid = ` + table + ` AND a.attname = ANY (` + db.QuoteLiteral(string(db.TextArray(schema.KeyNames(key)))) + `::name[]) AND CASE c.collprovider
		WHEN 'd' THEN (SELECT datcollversion <> pg_database_collation_actual_version(oid) FROM pg_database WHERE datname = current_database())
		ELSE c.collversion <> pg_collation_actual_version(c.oid) END))`
}
