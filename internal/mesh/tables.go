package mesh

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"healer/internal/concurrent/parallel"
	"healer/postgres/engine"
	"healer/topology"
)

// Table is a table that the links of a group replicate.
type Table struct {
	Name topology.TableName
	// Nodes lists the nodes that send or receive the table, sorted.
	Nodes []string
	// Columns lists the columns that every link replicates; nil means all. Filters lists the links' row filters. Omits lists the
	// operations, such as DELETE, that at least one link does not replicate.
	Columns, Filters, Omits []string
	// Links lists the links that replicate the table.
	Links []engine.Pair
	// Copying is a message that names a node whose initial copy of the table is unfinished, or empty if there is none. Until the
	// copy ends, that node's rows differ, and a row that anything else writes there makes the copy fail with a duplicate key.
	Copying string
}

// Partial reports whether the table's rows may differ on purpose.
func (t Table) Partial() bool { return t.Columns != nil || len(t.Filters)+len(t.Omits) > 0 }

// OmitsRows reports whether a table's Omits include an operation other than TRUNCATE, so that ordinary writes make its rows
// differ.
func OmitsRows(omits []string) bool {
	return slices.ContainsFunc(omits, func(omitted string) bool { return omitted != "TRUNCATE" })
}

// Missing returns the directions between its nodes in which the table is not replicated.
func (t Table) Missing() (out []engine.Pair) {
	for _, from := range t.Nodes {
		for _, to := range t.Nodes {
			if link := (engine.Pair{From: from, To: to}); from != to && !slices.Contains(t.Links, link) {
				out = append(out, link)
			}
		}
	}
	return out
}

// add records that a link replicates the table, and narrows Columns to those that this link also replicates.
func (t *Table) add(link engine.Pair, r engine.Replica) {
	t.Links = append(t.Links, link)
	t.Nodes = union(t.Nodes, link.From, link.To)
	slices.Sort(t.Nodes)
	t.Omits = union(t.Omits, r.Omits...)
	if r.Filter != "" {
		t.Filters = union(t.Filters, r.Filter)
	}
	switch {
	case r.Columns == nil:
	case t.Columns == nil:
		t.Columns = slices.Clone(r.Columns)
	default:
		t.Columns = slices.DeleteFunc(t.Columns, func(c string) bool { return !slices.Contains(r.Columns, c) })
	}
}

func union(set []string, more ...string) []string {
	for _, s := range more {
		if !slices.Contains(set, s) {
			set = append(set, s)
		}
	}
	return set
}

// Tables reads which tables the links replicate, sorted by name. It includes those that are still being copied.
func (g *Group) Tables(ctx context.Context) ([]Table, error) {
	return g.TablesBy(ctx, g.mesh.engine.Subscribed)
}

// TablesBy is Tables with the caller's own function for listing each subscription's tables, for example as they will be after a
// refresh.
func (g *Group) TablesBy(ctx context.Context, subscribed func(ctx context.Context, node, provider string) ([]engine.Replica, []topology.TableName, error)) ([]Table, error) {
	began := time.Now()
	ready, copying := make([][]engine.Replica, len(g.Links)), make([][]topology.TableName, len(g.Links))
	if err := parallel.Each(g.Links, func(i int, link engine.Pair) (err error) {
		ready[i], copying[i], err = subscribed(ctx, link.To, link.From)
		return err
	}); err != nil {
		return nil, err
	}
	byName := map[topology.TableName]Table{}
	for i, link := range g.Links {
		for _, r := range ready[i] {
			t := byName[r.TableName]
			t.Name = r.TableName
			t.add(link, r)
			byName[t.Name] = t
		}
		if g.fenced(link) {
			continue // the copy is paused until the link is unfenced, so a recovery must not wait for it
		}
		for _, name := range copying[i] {
			t := byName[name]
			t.Name, t.Copying = name, "the initial table copy from "+link.From+" to "+link.To+" is not finished: see the server log of "+link.To
			byName[name] = t
		}
	}
	all := slices.SortedFunc(maps.Values(byName), func(a, b Table) int { return strings.Compare(a.Name.String(), b.Name.String()) })
	g.listed.remember(all, began)
	return all, nil
}

func (g *Group) fenced(link engine.Pair) bool {
	to, _ := g.Seen.Node(link.To)
	_, fenced := to.FenceOf(link.From)
	return fenced
}

// Copying returns Table.Copying for one table. It reads the list of tables again unless a recent result is cached.
func (g *Group) Copying(ctx context.Context, table topology.TableName) (string, error) {
	if why, fresh := g.listed.recall(table); fresh {
		return why, nil
	}
	if _, err := g.Tables(ctx); err != nil {
		return "", err
	}
	why, _ := g.listed.recall(table)
	return why, nil
}

// A list of tables is cached for listedFor, or for listedPause times as long as it took to read if that is longer. With ten
// thousand tables, reading it takes seconds.
const listedFor, listedPause = 10 * time.Second, 50

// listing caches Table.Copying from the last time that a group's tables were read.
type listing struct {
	mu      sync.Mutex
	copying map[topology.TableName]string
	until   time.Time
}

func (l *listing) remember(all []Table, began time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.copying, l.until = map[topology.TableName]string{}, time.Now().Add(max(listedFor, listedPause*time.Since(began)))
	for _, t := range all {
		if t.Copying != "" {
			l.copying[t.Name] = t.Copying
		}
	}
}

func (l *listing) recall(table topology.TableName) (why string, fresh bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.copying[table], time.Now().Before(l.until)
}
