package repoint

import (
	"context"
	"maps"
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/integrity"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// A child whose key includes its parent's gets a new key when the parents are combined. A DELETE that is still in transit then
// misses it, and the node that deleted the child appears never to have received it. Only that node's WAL shows the deletion,
// under the old key. A node that was away while the parents were combined may lack the child too, because a comparison can
// remove the row with the old key there first.

// Lacking is a child that has a new key on some nodes, and is missing on another.
type Lacking struct {
	Table   topology.TableName
	Columns []string
	Key     keyset.Key
	// Deleted is nil unless a client has deleted it there, under its old key.
	Deleted *keyset.Stamp
}

// rekeyed is a child that may have got its key when its parent was combined.
type rekeyed struct {
	// keys holds its current key, followed by the keys that it may have had before.
	keys []integrity.Row
	// on holds the nodes on which Healer has written it, and written is its latest commit time on those nodes.
	written int64
	on      map[string]bool
}

// rekeyedRows has such children by their table and the ID of their key.
type rekeyedRows map[topology.TableName]map[string]*rekeyed

// Lacking finds such children for the given combined rows.
func (w *Writer) Lacking(ctx context.Context, combinations []topology.Duplicate) (out []Lacking, err error) {
	all := rekeyedRows{}
	for _, n := range w.nodes {
		if err := n.findRekeyed(ctx, combinations, all); err != nil {
			return nil, n.Wrap(err)
		}
	}
	for name, rows := range all {
		for _, n := range w.nodes {
			elsewhere := slices.DeleteFunc(slices.Collect(maps.Values(rows)), func(c *rekeyed) bool { return c.on[n.Node] })
			found, err := n.missing(ctx, name, elsewhere)
			if err != nil && !refuses(err) {
				return nil, n.Wrap(err)
			}
			out = append(out, found...)
		}
	}
	return out, nil
}

func (n *node) findRekeyed(ctx context.Context, combinations []topology.Duplicate, into rekeyedRows) error {
	byTable := map[topology.TableName][]move{}
	for _, d := range combinations {
		byTable[d.Table] = append(byTable[d.Table], move{Duplicate: d})
	}
	for name, all := range byTable {
		parent, references, err := n.referencesTo(ctx, name)
		if err != nil {
			return err
		}
		for _, r := range references {
			// Ignore tables that Healer's role may not read: they are not replicated, so no DELETE is in transit for them.
			if err := n.readRekeyed(ctx, parent, r, r.moves(all), into); err != nil && !refuses(err) {
				return err
			}
		}
	}
	return nil
}

// byHealerSQL is the condition that a repair has written the row t.
const byHealerSQL = `(pg_catalog.pg_xact_commit_timestamp_origin(t.xmin)).roident IN (
	SELECT roident FROM pg_catalog.pg_replication_origin WHERE pg_catalog.starts_with(roname, '` + db.RepairPrefix + `'))`

// readRekeyed adds the children of one reference.
func (n *node) readRekeyed(ctx context.Context, parent *table, r reference, moves []*move, into rekeyedRows) error {
	columns := r.child.keyColumns()
	if len(moves) == 0 || r.child.key == nil || !slices.ContainsFunc(r.columns, func(c string) bool { return slices.Contains(columns, c) }) {
		return nil
	}
	to := make([][][]byte, len(moves))
	for i, m := range moves {
		to[i] = m.to
	}
	parents := r.parents(parent, to)
	rows, err := db.Query(ctx, n.Conn, "SELECT k.i, "+db.StampOf("t")+", "+partitionSQL+", "+schema.ColumnList(columns)+
		" FROM "+parents.SQL+" JOIN "+r.child.Only()+" AS t ON "+r.match+" WHERE "+byHealerSQL, parents.Params...)
	for _, row := range rows {
		var i int64
		if err := db.Numbers(row, &i); err != nil {
			return err
		}
		key, partition := integrity.RowOf(columns, row[4:]), topology.TableName{Schema: string(row[2]), Name: string(row[3])}
		for _, name := range slices.Compact([]topology.TableName{r.child.Name, partition}) { // either may be the one that is published
			c := into.of(name, r.child.keyOf(key).ID(), key)
			c.written, c.on[n.Node] = max(c.written, db.ParseStamp(string(row[1]), nil).At), true
			c.had(r.child, integrity.RowOf(r.columns, moves[i-1].from))
		}
	}
	return err
}

func (all rekeyedRows) of(table topology.TableName, id string, key integrity.Row) *rekeyed {
	if all[table] == nil {
		all[table] = map[string]*rekeyed{}
	}
	if all[table][id] == nil {
		all[table][id] = &rekeyed{keys: []integrity.Row{key}, on: map[string]bool{}}
	}
	return all[table][id]
}

// had adds the keys that the child would have had under a former parent. A key may include several parents that were combined.
func (c *rekeyed) had(t *table, parent integrity.Row) {
	for _, key := range c.keys {
		former := maps.Clone(key)
		maps.Copy(former, parent)
		if !slices.ContainsFunc(c.keys, func(k integrity.Row) bool { return slices.Equal(t.keyOf(k), t.keyOf(former)) }) {
			c.keys = append(c.keys, former)
		}
	}
}

// missing returns those of the children that the node lacks, and checks its WAL for deletions under their old keys. Healer's
// own removal of an old key does not count, because its time is no later than that of the new key.
func (n *node) missing(ctx context.Context, name topology.TableName, children []*rekeyed) (out []Lacking, err error) {
	if len(children) == 0 {
		return nil, nil
	}
	t, err := n.table(ctx, name)
	if err != nil || t == nil || t.key == nil {
		return nil, err
	}
	children, err = n.lacking(ctx, t, children)
	if err != nil {
		return nil, err
	}
	var of []*rekeyed
	var keys []keyset.Key
	var versions []*conflict.Version
	for _, c := range children {
		out = append(out, Lacking{Table: name, Columns: t.keyColumns(), Key: t.keyOf(c.keys[0])})
		for _, former := range c.keys[1:] {
			of, keys, versions = append(of, c), append(keys, t.keyOf(former)), append(versions, &conflict.Version{})
		}
	}
	err = n.evidenceNode.Consult(ctx, t.Table, t.key, keys, versions)
	for i, v := range versions {
		if v.Absence == conflict.Logged && v.Stamp.At > of[i].written {
			out = append(out, Lacking{Table: name, Columns: t.keyColumns(), Key: t.keyOf(of[i].keys[0]), Deleted: &v.Stamp})
		}
	}
	return out, err
}

func (n *node) lacking(ctx context.Context, t *table, children []*rekeyed) ([]*rekeyed, error) {
	keys, has := make([]keyset.Key, len(children)), map[*rekeyed]bool{}
	for i, c := range children {
		keys[i] = t.keyOf(c.keys[0])
	}
	err := schema.ReadRows(ctx, n.Conn, t.Table, t.key, keys, t.keyColumns(), func(i int, _ string, _ [][]byte) error {
		has[children[i]] = true
		return nil
	})
	return slices.DeleteFunc(children, func(c *rekeyed) bool { return has[c] }), err
}
