package repairs

import (
	"context"
	"slices"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/repair/repairs/permit"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// shapeSQL describes table $2 in schema $1. It reads the columns and the marks (Healer's records of unfinished schema changes) in
// one statement, because a schema change commits them together. A mark may name any table in the partition tree. text and varchar
// hold the same values, so they count as one type.
const shapeSQL = `SELECT jsonb_build_object('marks', ` + postgres.MarksJSON + `,
	'tree', ARRAY(SELECT t::oid::bigint UNION SELECT relid::oid::bigint FROM pg_partition_tree(pg_partition_root(t))),
	'columns', ARRAY(SELECT jsonb_build_object('name', attname, 'type', format_type(CASE atttypid WHEN 'varchar'::regtype THEN 'text'::regtype ELSE atttypid END, NULL))
		FROM pg_attribute WHERE attrelid = t AND attnum > 0 AND NOT attisdropped ORDER BY attnum))
	FROM (SELECT (SELECT c.oid::regclass FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname = $1 AND relname = $2)) r(t)`

// shapes reads the definition of the request's table on the compared nodes. It skips unreachable nodes, which cause a refusal
// anyway.
func (g *Gate) shapes(ctx context.Context, req permit.Request) ([]permit.Shape, error) {
	if req.Table == (topology.TableName{}) {
		return nil, nil
	}
	nodes := slices.DeleteFunc(slices.Clone(req.Mesh.Nodes), func(n topology.NodeState) bool { return !n.Reachable || !slices.Contains(req.Among, n.Name) })
	out := make([]permit.Shape, len(nodes))
	err := parallel.Each(nodes, func(i int, n topology.NodeState) (err error) {
		out[i], err = ReadShape(ctx, n.Name, g.servers[n.Name], req.Table)
		return err
	})
	return out, err
}

// Catalogs is what ReadShape needs of a *postgres.Server.
type Catalogs interface {
	Database() string
	JSON(ctx context.Context, into any, sql string, args ...any) error
}

// ReadShape reads a table's columns on a node, and the nodes for which a change of their values is waiting.
func ReadShape(ctx context.Context, node string, s Catalogs, table topology.TableName) (permit.Shape, error) {
	var got struct {
		Marks   []string
		Tree    []uint32
		Columns []permit.Column
	}
	err := s.JSON(ctx, &got, shapeSQL, table.Schema, table.Name)
	shape := permit.Shape{Node: node, Columns: got.Columns}
	for _, name := range got.Marks {
		m, ok := mark.ParseSchema(s.Database(), name)
		if _, doubt := m.Doubts(); ok && !doubt && m.Table != 0 && slices.Contains(got.Tree, m.Table) { // rows in doubt are equal on all nodes
			shape.Awaits = append(shape.Awaits, m.Peer)
		}
	}
	return shape, err
}
