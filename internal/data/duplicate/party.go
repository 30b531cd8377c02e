package duplicate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/conflict"
	"healer/internal/data/db"
	"healer/internal/data/evidence"
	"healer/internal/data/gate"
	"healer/internal/data/keyset"
	"healer/internal/data/rowsync/bykey"
	"healer/internal/data/schema"
	"healer/internal/data/wal"
	"healer/topology"
)

// party is a node whose rows a Settlement reads.
type party struct {
	evidence.Node
	gate    gate.Gate
	authors map[uint32]string
	tables  map[topology.TableName]*partyTable
}

// partyTable is a table on one node.
type partyTable struct {
	on         *party
	tab        *schema.Table
	key        []schema.KeyColumn
	references []schema.Reference
}

// configureReader prepares a session that looks for duplicates. It must not wait for a lock for ever: DDL
// may be queued behind the transaction that waits for its answer.
func configureReader(ctx context.Context, conn *pgconn.PgConn) error {
	return db.Configure(ctx, conn, append(db.TextSettings(),
		db.Set("enable_seqscan", "off"), db.Set("row_security", "off"), db.Set("jit", "off"), db.Set("lock_timeout", "5s")))
}

func openParty(ctx context.Context, peer bykey.Peer) (*party, error) {
	p := &party{
		Node: evidence.Node{Name: peer.Node, Conn: peer.Conn, Authors: peer.Authors, History: peer.History},
		gate: peer.Gate, tables: map[topology.TableName]*partyTable{},
	}
	if err := configureReader(ctx, p.Conn); err != nil {
		return nil, p.wrap(err)
	}
	lock := topology.RecoveryLock("duplicate keys") // no node has a space in its name
	got, err := db.Query(ctx, p.Conn, `SELECT pg_try_advisory_lock($1)`, strconv.AppendInt(nil, lock, 10))
	if err != nil {
		return nil, p.wrap(err)
	}
	if !db.IsTrue(got[0][0]) {
		return nil, &topology.Fault{
			Class: topology.Conflict, Code: "lock_held", Node: p.Name, Err: errors.New("another session is settling duplicates"),
		}
	}
	p.authors, err = db.ReadAuthors(ctx, p.Conn, p.Name, p.Authors)
	return p, p.wrap(err)
}

func (p *party) wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("look at duplicates on %s: %w", p.Name, err)
}

// table returns the node's table for a binding. Its key is nil if it lacks the table, or that key.
func (p *party) table(ctx context.Context, b *wal.Binding) (t *partyTable, err error) {
	if t = p.tables[b.Rel.Table]; t == nil {
		t = &partyTable{on: p}
		if t.tab, err = schema.ReadTable(ctx, p.Conn, b.Rel.Table); err == nil && t.tab != nil {
			t.references, err = schema.ReadReferences(ctx, p.Conn, t.tab)
		}
		if err != nil {
			return nil, p.wrap(err)
		}
		p.tables[b.Rel.Table] = t
	}
	if t.tab != nil {
		t.key = t.tab.KeyOn(b.KeyColumns())
	}
	return t, nil
}

// rivals reads the rows with these keys, and what references them. Their digests are of the columns, and
// their stamps count only after date.
func (t *partyTable) rivals(ctx context.Context, columns []string, keys []keyset.Key) ([]conflict.Rival, error) {
	out := make([]conflict.Rival, len(keys))
	sql := "SELECT " + evidence.VersionOf("t.xmin", schema.DigestOf(schema.ColumnList(columns))) + " FROM " + schema.JoinKeys(t.tab, t.key)
	err := evidence.ReadVersions(ctx, t.on.Conn, t.on.authors, sql, schema.KeyArrays(keys), func(i int, v conflict.Version) { out[i].Version = v })
	for _, ref := range t.references {
		if err == nil {
			err = ref.Referenced(ctx, t.on.Conn, t.tab, t.key, keys, func(i int) { out[i].Referrer = ref.From + " on " + t.on.Name })
		}
	}
	return out, t.on.wrap(err)
}

// date finds out when the rows were really written.
func (t *partyTable) date(ctx context.Context, keys []keyset.Key, rivals []conflict.Rival) error {
	versions := make([]*conflict.Version, len(rivals))
	for i := range rivals {
		versions[i] = &rivals[i].Version
	}
	return t.on.Date(ctx, t.tab, t.key, keys, versions)
}

// sides is one table on the nodes that have it, by their names.
type sides map[string]*partyTable

// rivals reads the rows on all nodes, with digests of those of the columns that all store.
func (s sides) rivals(ctx context.Context, columns []string, keys []keyset.Key) (out map[string][]conflict.Rival, err error) {
	for _, t := range s {
		stored := t.tab.Stored()
		columns = slices.DeleteFunc(slices.Clone(columns), func(c string) bool { return !slices.Contains(stored, c) })
	}
	out = map[string][]conflict.Rival{}
	for node, t := range s {
		if out[node], err = t.rivals(ctx, columns, keys); err != nil {
			return nil, err
		}
	}
	return out, nil
}
