package verify

import (
	"context"
	"slices"

	"golang.org/x/sync/errgroup"

	"healer/internal/data/compare/rowsync"
	"healer/internal/subtables"
	"healer/topology"
)

// unreceived reads which tables do not pass a link between the compared nodes.
func (m *comparison) unreceived(ctx context.Context) ([]subtables.Unreceived, error) {
	return subtables.ReadUnreceived(ctx, m.Engine, m.group.Nodes)
}

// withUnreceived adds these tables as problems: their rows may be equal, but will not stay so. One that is named in full
// is compared nevertheless, on both ends of the link too.
func withUnreceived(all []rowsync.Spec, missed []subtables.Unreceived, patterns []pattern) []rowsync.Spec {
	for _, link := range missed {
		for _, name := range link.Tables {
			s, one := specOf(&all, name), link
			s.Nodes = slices.Compact(slices.Sorted(slices.Values(append(s.Nodes, link.From, link.To))))
			if s.Problem == "" && !slices.ContainsFunc(patterns, func(p pattern) bool { return p.exact && p.matches(name) }) {
				one.Tables = []topology.TableName{name}
				s.Problem = one.Finding().Detail + "; " + one.Finding().Remedy
			}
		}
	}
	return all
}

// absent reads which tables a node is sent, but does not have, with that as their problem. No subscription lists such
// a table.
func (m *comparison) absent(ctx context.Context) (map[topology.TableName]string, error) {
	lacked := make([][]topology.TableName, len(m.group.Links))
	g, ctx := errgroup.WithContext(ctx)
	for i, p := range m.group.Links {
		g.Go(func() (err error) {
			lacked[i], err = m.Engine.Absent(ctx, p.To, p.From)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	out := map[topology.TableName]string{}
	for i, p := range m.group.Links {
		for _, name := range lacked[i] {
			out[name] = p.To + " does not have this table, which " + p.From + " publishes; create it there, then: healer link refresh --dry-run"
		}
	}
	return out, nil
}

// specOf finds a table in the list, or adds it.
func specOf(all *[]rowsync.Spec, name topology.TableName) *rowsync.Spec {
	i := slices.IndexFunc(*all, func(s rowsync.Spec) bool { return s.Name == name })
	if i < 0 {
		i, *all = len(*all), append(*all, rowsync.Spec{Name: name})
	}
	return &(*all)[i]
}
