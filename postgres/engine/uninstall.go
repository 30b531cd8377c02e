package engine

import (
	"context"
	"slices"

	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// Mark is one of Healer's records (marks) or replication origins in a node's database, with the node that it concerns.
type Mark struct {
	Name, About string
	// Fence is set if a subscription is disabled because of it: Unfence removes it.
	Fence bool
}

// Marks returns all marks and origins of Healer's on the node, without those of the
// server's other databases.
func (e *Engine) Marks(ctx context.Context, node string) ([]Mark, error) {
	s, err := e.server(node)
	if err != nil {
		return nil, err
	}
	var all []string
	if err := s.JSON(ctx, &all, "SELECT "+postgres.MarksJSON); err != nil {
		return nil, err
	}
	var out []Mark
	for _, name := range all {
		if other := markSubject(s.Database(), name); other != "" {
			_, fence := mark.ParseFence(s.Database(), name)
			out = append(out, Mark{Name: name, About: other, Fence: fence})
		}
	}
	return out, nil
}

// ByHand returns the statements with which an operator enables a subscription of the
// node, or drops it without its provider.
func (e *Engine) ByHand(ctx context.Context, node, subscription string) (enable, drop string, err error) {
	_, t, err := e.at(ctx, node)
	if err != nil {
		return "", "", err
	}
	return t.Enable(subscription), t.Drop(subscription), nil
}

const ownPublicationsSQL = `SELECT coalesce((SELECT jsonb_agg(pubname ORDER BY pubname) FROM pg_publication WHERE pubname = ANY ($1)), '[]')`

// OwnPublications returns the publications on the node that EnsurePublication has
// created.
func (e *Engine) OwnPublications(ctx context.Context, node string) ([]string, error) {
	s, err := e.server(node)
	if err != nil {
		return nil, err
	}
	var names []string
	return names, s.JSON(ctx, &names, ownPublicationsSQL, []string{pubAll, pubInserts})
}

// DropPublication drops one of OwnPublications; a missing one is not an error.
func (e *Engine) DropPublication(ctx context.Context, node, name string) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	if !slices.Contains([]string{pubAll, pubInserts}, name) {
		return topology.Faultf(topology.Permanent, "not_ours", "%s: publication %q is not Healer's", node, name)
	}
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		return postgres.DDL(ctx, tx, "DROP PUBLICATION IF EXISTS "+postgres.Ident(name))
	})
}
