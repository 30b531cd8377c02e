package engine

import (
	"context"
	"slices"

	"healer/internal/codes"
	"healer/postgres"
	"healer/topology"
)

// sameSets fails if the source subscribes to fewer of the lost node's sets than the target does, because it
// could not provide the rest.
func (e *Engine) sameSets(ctx context.Context, source, target, lost string) error {
	_, theirs, err := e.subscriptionTo(ctx, target, lost)
	if err != nil {
		return err
	}
	_, own, err := e.subscriptionTo(ctx, source, lost)
	if err != nil {
		return err
	}
	for _, set := range theirs.Publications {
		if !slices.Contains(own.Publications, set) {
			return codes.New("sets_differ").On(source).
				Remedyf("subscribe all nodes to the same replication sets; %s needs a rebuild", target).
				Errorf("this node cannot supply the changes of failed node %s that %s has missed, "+
					"because this node does not subscribe to replication set %q", lost, target, set)
		}
	}
	return nil
}

// Filters returns the row filters between the lost node and the target, if the source's WAL is decoded without them. They are
// taken from the source's own sets, because the lost node cannot be read.
func (e *Engine) Filters(ctx context.Context, source, target, lost string) (map[topology.TableName]string, error) {
	s, err := e.server(source)
	if err != nil {
		return nil, err
	}
	t, err := e.dialectOf(ctx, s)
	if err != nil || t.Decodable() || t.plugged() != nil {
		return nil, err
	}
	_, sub, err := e.subscriptionTo(ctx, target, lost)
	if err != nil {
		return nil, err
	}
	lines, err := e.sends(ctx, source, sub.Publications)
	if err != nil {
		return nil, err
	}
	out := map[topology.TableName]string{}
	for _, l := range lines {
		if l.Filter != "" {
			out[l.TableName] = l.Filter
		}
	}
	return out, nil
}

// Queue returns the table through which the node's provider sends messages other than row changes; zero if there is none. This
// table must be neither changed nor compared.
func (e *Engine) Queue(ctx context.Context, node string) (topology.TableName, error) {
	return withServer(e, node, func(s *postgres.Server) (topology.TableName, error) {
		t, err := e.dialectOf(ctx, s)
		if err != nil {
			return topology.TableName{}, err
		}
		return t.Dialect.Queue(), nil
	})
}

// Command returns what a row of the queue, received from the provider, asks the node to
// do.
func (e *Engine) Command(ctx context.Context, node, provider string, row map[string]string) (Command, error) {
	s, sub, err := e.subscriptionTo(ctx, node, provider)
	if err != nil {
		return Command{}, err
	}
	t, err := e.dialectOf(ctx, s)
	if err != nil {
		return Command{}, err
	}
	return t.Dialect.Command(row, sub.Publications), nil
}

// Conflicts returns how the apply workers of the nodes resolve two writes of one row, as
// a value of recovery.conflicts; empty if their engine resolves none. If they differ,
// that is a fault "conflicts_differ".
func (e *Engine) Conflicts(ctx context.Context, nodes ...string) (string, error) {
	said, by := "", ""
	for _, node := range nodes {
		s, t, err := e.at(ctx, node)
		if err != nil {
			return "", err
		}
		if t.Dialect.Conflicts() == "" {
			continue
		}
		var now string
		if err := s.JSON(ctx, &now, "SELECT to_jsonb(("+t.Dialect.Conflicts()+")::text)"); err != nil {
			return "", err
		}
		if by != "" && now != said {
			return "", codes.New("conflicts_differ").On(node).Errorf("the nodes resolve conflicts differently: "+
				"the setting is %s on %s, but %s on %s", said, by, now, node)
		}
		said, by = now, node
	}
	return said, nil
}
