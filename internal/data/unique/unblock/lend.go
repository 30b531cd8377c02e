package unblock

import (
	"context"
	"fmt"
	"slices"
	"time"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// LentRow is a missing row that an apply worker has to update.
type LentRow struct {
	Table topology.TableName
	// Values holds its values by column name; nil is NULL.
	Values map[string]*string
	// At is the commit timestamp of the update.
	At time.Time
}

// Lend temporarily inserts rows that a node's apply worker has to update but cannot find, so that the worker can continue.
// Each row gets the origin of the update and a commit time just before it, so the update wins. The caller removes the rows
// afterwards.
//
// Only the columns that the table requires are filled in. The update supplies the rest.
func Lend(ctx context.Context, to bykey.Peer, author string, lent []LentRow) (err error) {
	v, err := bykey.Join(ctx, []bykey.Peer{to}, keyset.New(), bykey.Policy{})
	if err != nil {
		return err
	}
	s := v.Survivors[0]
	defer func() {
		if released := s.Release(ctx); err == nil {
			err = released
		}
	}()
	for _, row := range lent {
		tab, err := schema.ReadTable(ctx, s.Conn, row.Table)
		if err != nil {
			return s.Wrap(err)
		}
		if tab == nil {
			return fmt.Errorf("table %s does not exist on %s", row.Table, to.Node)
		}
		demanded, err := demandedColumns(ctx, s, tab)
		if err != nil {
			return err
		}
		var names []string
		var params [][]byte
		for _, name := range demanded {
			if value := row.Values[name]; value != nil {
				params = append(params, []byte(*value))
				names = append(names, name)
			}
		}
		r := &bykey.Replica{Survivor: s, Tab: tab}
		by := keyset.Stamp{At: keyset.Micros(row.At) - 1, Author: author}
		if err := v.Lend(ctx, r, by, names, params); err != nil {
			return err
		}
	}
	return nil
}

// demandedColumns are the columns of the table's keys, and others that may not be NULL and have no
// default.
func demandedColumns(ctx context.Context, s *bykey.Survivor, tab *schema.Table) ([]string, error) {
	got, err := db.Query(ctx, s.Conn, `SELECT a.attname FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_class c ON c.oid = a.attrelid
		JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname = $1 AND c.relname = $2 AND a.attnum > 0 AND NOT a.attisdropped AND a.attnotnull AND NOT a.atthasdef AND a.attgenerated = ''`,
		[]byte(tab.Name.Schema), []byte(tab.Name.Name))
	if err != nil {
		return nil, s.Wrap(err)
	}
	var out []string
	for _, r := range got {
		out = append(out, string(r[0]))
	}
	for _, key := range tab.Keys {
		for _, c := range key.Columns {
			if !slices.Contains(out, c.Name) {
				out = append(out, c.Name)
			}
		}
	}
	return out, nil
}
