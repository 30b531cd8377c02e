package duplicate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/integrity"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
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
	on  *party
	tab *schema.Table
	key []schema.KeyColumn
	// guard is nil if key is nil.
	guard *integrity.Guard
	// unlocked is set if rows are not locked while their children are looked for, because the code that replaces them takes
	// the locks. The transaction that applies a backlog may hold them already.
	unlocked bool
}

// configureReader prepares a session for finding duplicates. The session needs a lock timeout, because DDL may be queued
// behind the transaction that is waiting for this session's answer.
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
	var err error
	p.authors, err = db.ReadAuthors(ctx, p.Conn, p.Name, p.Authors)
	return p, p.wrap(err)
}

// lock takes an advisory lock that keeps out other Settlements until the connection is closed.
func (p *party) lock(ctx context.Context, queue bool) error {
	lock := topology.RecoveryLock(db.DuplicatesLock)
	sql := `SELECT pg_try_advisory_lock($1)`
	if queue {
		sql = `SELECT pg_advisory_lock($1) IS NOT NULL FROM set_config('lock_timeout', '5s', true)`
	}
	got, err := db.Query(ctx, p.Conn, sql, strconv.AppendInt(nil, lock, 10))
	if pg, _ := errors.AsType[*pgconn.PgError](err); (pg == nil || pg.Code != "55P03") && (err != nil || db.IsTrue(got[0][0])) {
		return p.wrap(err)
	}
	return codes.New("lock_held").On(p.Name).Conflict().
		Errorf("another Healer agent or command is already resolving duplicate rows on this node")
}

func (p *party) wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("cannot examine duplicate rows on %s: %w", p.Name, err)
}

// table returns one of the node's tables. Its key is nil if the node lacks the table, or a key on these columns.
func (p *party) table(ctx context.Context, name topology.TableName, key []string) (t *partyTable, err error) {
	t = p.tables[name]
	if t == nil {
		t = &partyTable{on: p}
		t.tab, err = schema.ReadTable(ctx, p.Conn, name)
		if err != nil {
			return nil, p.wrap(err)
		}
		p.tables[name] = t
	}
	if t.tab == nil || t.guard != nil && slices.Equal(schema.KeyNames(t.key), key) {
		return t, nil
	}
	t.key, t.guard = t.tab.KeyOn(key), nil
	if t.key != nil {
		t.guard, err = integrity.Open(ctx, p.Conn, p.Name, t.tab, t.key, false)
	}
	return t, p.wrap(err)
}

// versions reads the rows with these keys, with digests over the given columns. Their stamps must not be trusted before date
// is called.
func (t *partyTable) versions(ctx context.Context, columns []string, keys []keyset.Key) ([]conflict.Rival, error) {
	out := make([]conflict.Rival, len(keys))
	sql := "SELECT " + evidence.VersionOf("t.xmin", schema.DigestOf(schema.ColumnList(columns))) + " FROM " + schema.JoinKeys(t.tab, t.key)
	err := evidence.ReadVersions(ctx, t.on.Conn, t.on.authors, sql, schema.KeyArrays(keys), func(i int, v conflict.Version) { out[i].Version = v })
	return out, t.on.wrap(err)
}

// rivals is like versions, and also finds out which tables reference the rows.
func (t *partyTable) rivals(ctx context.Context, columns []string, keys []keyset.Key) ([]conflict.Rival, error) {
	out, err := t.versions(ctx, columns, keys)
	if err != nil {
		return nil, err
	}
	return out, t.on.wrap(t.findReferrers(ctx, keys, out))
}

// findReferrers records which of the rows have children. It waits for clients that are adding one, because the decision is
// final: once a change is skipped on one link, the row has lost on all nodes.
func (t *partyTable) findReferrers(ctx context.Context, keys []keyset.Key, rivals []conflict.Rival) error {
	var present []*conflict.Rival
	var deletions []integrity.Write
	for i, key := range keys {
		if rivals[i].Present {
			present, deletions = append(present, &rivals[i]), append(deletions, integrity.Write{Key: key})
		}
	}
	look := t.guard.AwaitChildren
	if t.unlocked {
		look = t.guard.Children
	}
	found, err := look(ctx, t.on.Conn, deletions)
	for i, v := range found {
		present[i].Referrer = v.Key.Child.Name.String() + " on " + t.on.Name
	}
	return err
}

// confirmMissing fails if the node's index hides a row that it did not find.
func (t *partyTable) confirmMissing(ctx context.Context, key keyset.Key) error {
	damage, err := integrity.ConfirmMissing(ctx, t.on.Conn, t.on.Name, t.tab, t.key, []keyset.Key{key})
	if damage != nil {
		return damage
	}
	return t.on.wrap(err)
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

// rivals reads the rows on all nodes. The digests cover those of the columns that all nodes store.
func (s sides) rivals(ctx context.Context, columns []string, keys []keyset.Key) (out map[string][]conflict.Rival, err error) {
	for _, t := range s {
		stored := t.tab.Stored()
		columns = slices.DeleteFunc(slices.Clone(columns), func(c string) bool { return !slices.Contains(stored, c) })
	}
	out = map[string][]conflict.Rival{}
	for node, t := range s {
		out[node], err = t.rivals(ctx, columns, keys)
		if err != nil {
			return nil, err
		}
	}
	return out, nil
}
