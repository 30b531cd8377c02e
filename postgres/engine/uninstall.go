package engine

import (
	"context"
	"slices"

	"healer/internal/codes"
	"healer/postgres"
	"healer/postgres/mark"
)

// Mark is one of Healer's records (marks) or replication origins in a node's database, with the node that it concerns.
type Mark struct {
	Name, About string
	// Fence is set if a subscription is disabled because of it: Unfence removes it.
	Fence bool
}

// neighbour is another database of the server.
type neighbour struct {
	Name, OID string
	// Tended is set if Healer has a slot or a mark for it.
	Tended bool
}

const neighboursJSON = `coalesce((SELECT jsonb_agg(jsonb_build_object('name', datname, 'oid', oid::text, 'tended',
		EXISTS (SELECT FROM pg_replication_slots WHERE database = datname AND slot_name ~ '^(healer_|spock_.*_recovery_)')
		OR EXISTS (SELECT FROM pg_replication_origin WHERE starts_with(substring(roname FROM '^healer:[a-z]+:(.*)'), datname || ':'))))
	FROM pg_database WHERE datname <> current_database()), '[]')`

// uses reports whether a name that seems to belong to the given database is the neighbour's, or shared with it.
func (n neighbour) uses(name, database string) bool {
	if _, repair := mark.ParseRepair(name); repair {
		return n.Tended
	}
	// The marks of a database "app:old" also begin like those of "app".
	return name == unindexedMarks+n.OID || len(n.Name) > len(database) && isMarkOf(n.Name, name)
}

// Marks returns all marks and origins of Healer's on the node, without those of the server's other databases. All databases share
// the origins for repairs, so these are left out while Healer looks after another one.
func (e *Engine) Marks(ctx context.Context, node string) ([]Mark, error) {
	s, err := e.server(node)
	if err != nil {
		return nil, err
	}
	var found struct {
		Marks      []string
		Neighbours []neighbour
	}
	if err := s.JSON(ctx, &found, "SELECT jsonb_build_object('marks', "+postgres.MarksJSON+", 'neighbours', "+neighboursJSON+")"); err != nil {
		return nil, err
	}
	var out []Mark
	for _, name := range found.Marks {
		about := markSubject(s.Database(), name)
		if about == "" || slices.ContainsFunc(found.Neighbours, func(n neighbour) bool { return n.uses(name, s.Database()) }) {
			continue
		}
		_, fence := mark.ParseFence(s.Database(), name)
		out = append(out, Mark{Name: name, About: about, Fence: fence})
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
		return codes.New("not_ours").
			Errorf("%s: refusing to drop publication %q, because Healer did not create it", node, name)
	}
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		return postgres.DDL(ctx, tx, "DROP PUBLICATION IF EXISTS "+postgres.Ident(name))
	})
}
