package integrity

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/keyset"
	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
	"healer/topology"
)

// IndexCorrupt is the code of the fault for an index that hides rows.
const IndexCorrupt = "index_corrupt"

const (
	// mostScanned is the size in bytes up to which a table is read without a reason to doubt its index. Replication
	// may stand still meanwhile.
	mostScanned = 1 << 30
	// scansBeforeAudit is how often a session reads a table for some keys. Then it looks up every row once, which
	// costs about as much, and needs no further scan: so a large repair stays linear.
	scansBeforeAudit = 16
)

// indexState is what a session has found out about the index of a table's key.
type indexState struct {
	scans int
	// damage is set once a hidden row was found, sound once every row was looked up.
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

// ConfirmMissing reads a table without its index, after that has found no row for the keys. It returns a fault if the
// index hides a row, as it does when a collation has changed: then none of the rows may count as missing. It is for
// sessions with enable_seqscan off, outside a transaction.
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
		return nil, fmt.Errorf("look for rows of %s that its index hides: %w", t.Name, err)
	}
	if state.scans++; len(got[2]) == 0 {
		state.sound = audit
		return nil, nil //nolint:nilnil // no damage is a valid result
	}
	state.damage = &topology.Fault{
		Class: topology.Permanent, Code: IndexCorrupt, Node: node,
		Hint: "on " + node + ": REINDEX TABLE " + t.SQL() + ", and check the other indexes with pg_amcheck",
		Err: fmt.Errorf("the index of %s does not find the row (%s), which is there, so no row counts as missing on that node",
			t.Name, strings.Join(new(keyset.Table).KeyOf(got[2][0]), ", ")),
	}
	return state.damage, nil
}

// hiddenRow selects the key of a row that the heap has and a lookup does not find, in one snapshot: among the keys, or
// among all rows if there are none. TABLESAMPLE is the one way to rule out every index.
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
	// The LIMIT is kept from the planner, which would hope for an early hit and join by nested loops.
	return db.Statement{
		SQL: "WITH hidden AS MATERIALIZED (SELECT " + schema.ColumnList(schema.KeyNames(key)) + " FROM " + from + " WHERE " + worthScanning(t, key) +
			" AND NOT EXISTS (SELECT FROM " + t.Only() + " AS l WHERE " + strings.Join(lookup, " AND ") + " OFFSET 0)) SELECT * FROM hidden LIMIT 1",
		Params: schema.KeyArrays(keys),
	}
}

// worthScanning renders the condition that a table is not too large, or that a collation of its key has another
// version than PostgreSQL has recorded.
func worthScanning(t *schema.Table, key []schema.KeyColumn) string {
	table := db.QuoteLiteral(t.SQL()) + "::regclass"
	return `(SELECT coalesce((SELECT sum(pg_relation_size(relid)) FROM pg_partition_tree(` + table + `)), pg_relation_size(` + table + `)) <= ` +
		strconv.Itoa(mostScanned) + ` OR EXISTS (SELECT FROM pg_attribute a JOIN pg_collation c ON c.oid = a.attcollation
	WHERE a.attrelid = ` + table + ` AND a.attname = ANY (` + db.QuoteLiteral(string(db.TextArray(schema.KeyNames(key)))) + `::name[]) AND CASE c.collprovider
		WHEN 'd' THEN (SELECT datcollversion <> pg_database_collation_actual_version(oid) FROM pg_database WHERE datname = current_database())
		ELSE c.collversion <> pg_collation_actual_version(c.oid) END))`
}
