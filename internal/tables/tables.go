package tables

import (
	"context"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"healer/internal/data/rowsync"
	"healer/postgres/engine"
	"healer/topology"
)

// replica is one direction in which a table is replicated.
type replica struct {
	node, provider string
	engine.Replica
}

// Engine lists what a node receives from another; it is asked for several pairs at a time. postgres/engine satisfies it.
type Engine interface {
	Replicas(ctx context.Context, node, provider string) ([]engine.Replica, error)
}

// Of returns the tables that the pairs of nodes replicate.
func Of(ctx context.Context, e Engine, pairs []engine.Pair) ([]rowsync.Spec, error) {
	parts := make([][]replica, len(pairs))
	g, ctx := errgroup.WithContext(ctx)
	for i, p := range pairs {
		g.Go(func() error {
			got, err := e.Replicas(ctx, p.To, p.From)
			for _, r := range got {
				parts[i] = append(parts[i], replica{node: p.To, provider: p.From, Replica: r})
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	return specs(slices.Concat(parts...)), nil
}

// Copying returns the tables that the nodes are still copying for the first time, with who copies
// from whom: until then the copies differ.
func Copying(ctx context.Context, e interface {
	Unready(ctx context.Context, node, provider string) ([]topology.TableName, error)
}, pairs []engine.Pair,
) (map[topology.TableName]string, error) {
	unready := make([][]topology.TableName, len(pairs))
	g, ctx := errgroup.WithContext(ctx)
	for i, p := range pairs {
		g.Go(func() (err error) {
			unready[i], err = e.Unready(ctx, p.To, p.From)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	out := map[topology.TableName]string{}
	for i, p := range pairs {
		for _, name := range unready[i] {
			out[name] = "the first copy from " + p.From + " to " + p.To + " is not finished: see the log of " + p.To
		}
	}
	return out, nil
}

// specs returns what to compare: each table once, on the nodes that send or receive it, with the
// columns and rows that are replicated in every direction. The others may differ.
func specs(all []replica) []rowsync.Spec {
	byName := map[topology.TableName]*rowsync.Spec{}
	var names []topology.TableName
	for _, r := range all {
		s := byName[r.TableName]
		if s == nil {
			s = &rowsync.Spec{Name: r.TableName}
			byName[r.TableName] = s
			names = append(names, r.TableName)
		}
		for _, n := range []string{r.node, r.provider} {
			if !slices.Contains(s.Nodes, n) {
				s.Nodes = append(s.Nodes, n)
			}
		}
		switch {
		case r.Columns == nil:
		case s.Columns == nil:
			s.Columns = slices.Clone(r.Columns)
		default:
			s.Columns = slices.DeleteFunc(s.Columns, func(c string) bool { return !slices.Contains(r.Columns, c) })
		}
		for _, op := range r.Omits {
			if !slices.Contains(s.Omits, op) {
				s.Omits = append(s.Omits, op)
			}
		}
		if r.Filter != "" && !slices.Contains(s.Filters, r.Filter) {
			s.Filters = append(s.Filters, r.Filter)
		}
	}
	out := make([]rowsync.Spec, len(names))
	for i, n := range names {
		slices.Sort(byName[n].Nodes)
		out[i] = *byName[n]
	}
	slices.SortFunc(out, func(a, b rowsync.Spec) int { return strings.Compare(a.Name.String(), b.Name.String()) })
	return out
}
