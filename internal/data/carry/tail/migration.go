package tail

import (
	"context"
	"slices"
	"strings"

	"healer/internal/data/migration/journal"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Migration describes the effect of a span's recorded schema changes on the deposed node. Restoring rows does not undo it.
type Migration struct {
	// Statements lists the DDL that must not reach the other nodes without the rest of the tail. Either it converted values, or
	// rejected rows were written with it or after it, such as those in a migration tool's version table.
	Statements []journal.Record
	// Converted lists the tables whose rows these statements changed without row changes in the WAL.
	Converted []topology.TableName
}

// Migration reads the schema changes in a span.
func (l Log) Migration(ctx context.Context, span Span) (found Migration, _ error) {
	// A tail may be long, so it is read again only if the node has the DDL journal.
	if got, err := db.Query(ctx, l.Conn, "SELECT 1 FROM pg_namespace WHERE nspname = $1", []byte(schema.Journal().Schema)); err != nil || len(got) == 0 {
		return found, err
	}
	var alone []journal.Record
	var converted []string
	var lastRow topology.LSN
	err := l.each(ctx, span, func(_ *wal.Stream, m *wal.Change) error {
		switch {
		case m.Journal() && m.Kind == wal.MsgInsert:
			r := journal.ParseRecord(m.New[0].Text, m.New[1].Text, m.Tx.CommitLSN)
			if r.SQL != "" && !strings.HasPrefix(strings.ToLower(r.SQL), "refresh") {
				alone = append(alone, r)
			}
			if len(r.Converted) > 0 && r.Table != "" {
				converted, lastRow = append(converted, r.Table), m.Tx.CommitLSN
			}
		case m.Rel != nil && !m.Journal():
			lastRow = m.Tx.CommitLSN
		}
		if lastRow == m.Tx.CommitLSN {
			found.Statements, alone = append(found.Statements, alone...), nil
		}
		return nil
	})
	for _, name := range slices.Compact(slices.Sorted(slices.Values(converted))) {
		if err != nil {
			break
		}
		var rows db.Rows
		rows, err = db.Query(ctx, l.Conn, tableAndPartsSQL, []byte(name))
		for _, row := range rows {
			found.Converted = append(found.Converted, topology.TableName{Schema: string(row[0]), Name: string(row[1])})
		}
	}
	return found, err
}

const tableAndPartsSQL = `SELECT nspname, relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
	WHERE c.oid = to_regclass($1) OR c.oid IN (SELECT relid FROM pg_partition_tree(to_regclass($1)))`
