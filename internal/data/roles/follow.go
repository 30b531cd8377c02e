package roles

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"healer/postgres"
)

// rounds limits how often one call compares a node again. A change can wait for another, as a grant does for its grantor's.
const rounds = 4

const grantSQL = `BEGIN
IF pg_catalog.to_regclass($$healer_ddl.role_changes$$) IS NOT NULL THEN
	GRANT INSERT ON healer_ddl.role_changes TO %[1]s;
	GRANT EXECUTE ON FUNCTION healer_ddl.role_secrets, healer_ddl.follow_roles TO %[1]s;
END IF;
END`

// Grant returns the statement with which a superuser lets Healer's role change roles, once the event triggers are installed.
func Grant(role string) string {
	return "DO " + postgres.Literal(fmt.Sprintf(grantSQL, postgres.Ident(role)))
}

// Mesh is the nodes whose roles are to be alike.
type Mesh struct {
	Servers map[string]*postgres.Server
	// Local has the roles that are only compared. Without Copy, all are.
	Local []string
	Copy  bool
}

// Lead reads the primary of a term, and reports whether it has changed since the last result.
func (m Mesh) Lead(ctx context.Context, primary string, term uint64, last State) (_ State, changed bool, _ error) {
	now, err := read(ctx, m.Servers[primary], m.Copy)
	if err != nil {
		return last, false, err
	}
	changed = !maps.Equal(now.properties, last.properties) || now.permitted && now.taken.Term != term
	if !changed || !now.permitted {
		return now, changed, nil
	}
	if now.taken.Term != term {
		now.taken.Inherited = now.taken.position
	}
	now.taken.Term, now.taken.Primary = term, primary
	now.taken.Serial++
	if _, err := apply(ctx, m.Servers[primary], nil, now.after(now)); err != nil {
		return last, false, err
	}
	return now, true, nil
}

// Follow gives a node what the primary has, and returns the differences that remain.
// It fails rather than undo changes that the primary has missed.
func (m Mesh) Follow(ctx context.Context, node string, primary State) ([]Change, error) {
	return m.follow(ctx, node, primary, true)
}

func (m Mesh) follow(ctx context.Context, node string, primary State, keepLater bool) (left []Change, _ error) {
	for round := 0; ; round++ {
		now, err := read(ctx, m.Servers[node], primary.permitted)
		if err != nil {
			return nil, err
		}
		left = Compare(primary, now, m.Local)
		due := slices.DeleteFunc(slices.Clone(left), func(c Change) bool { return c.Local || c.Obstacle != "" })
		next := now.after(primary)
		switch {
		case m.Copy && !now.permitted:
			return append([]Change{unpermitted()}, left...), nil
		case !m.Copy, round == rounds, round == 0 && len(due) == 0 && next.equal(now.taken):
			return left, nil
		case keepLater && len(due) > 0 && now.taken.exceeds(primary.taken, node):
			return left, missed(node, primary.taken)
		}
		obstacles, err := apply(ctx, m.Servers[node], due, next)
		if err != nil || len(obstacles) == len(due) {
			for i, c := range left {
				left[i].Obstacle = cmp.Or(c.Obstacle, obstacles[c.Property])
			}
			return left, err
		}
	}
}

// unpermitted stands for the passwords, which may differ unseen.
func unpermitted() Change {
	return Change{Property: Property{Kind: kindSetting, Name: password}, Obstacle: "a superuser must first run the SQL that healer grants prints, on all nodes"}
}

// asPrimary gives the roles the ids that they had on the primary, by which another node recognizes a renamed one.
func (s State) asPrimary() State {
	properties := maps.Clone(s.properties)
	for p := range properties {
		if p.Kind == kindRole && s.followed(p.Role) {
			properties[p] = s.taken.IDs[s.oid(p.Role)]
		}
	}
	s.properties = properties
	return s
}

// after returns what the node is to remember once it has followed the primary.
func (s State) after(primary State) reading {
	next := primary.taken
	next.IDs = map[string]string{}
	for p := range s.properties {
		switch oid := s.oid(p.Role); {
		case p.Kind != kindRole:
		case primary.has(p.Role) && !s.isAnother(p.Role, primary):
			next.IDs[oid] = primary.id(p.Role)
		case s.followed(p.Role):
			next.IDs[oid] = s.taken.IDs[oid]
		}
	}
	return next
}

// apply makes the changes in one transaction, and returns why some have failed.
func apply(ctx context.Context, s *postgres.Server, changes []Change, taken reading) (map[Property]string, error) {
	text, err := json.Marshal(taken)
	if err != nil {
		return nil, err
	}
	var failures []string
	err = s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		rows := pgx.CopyFromRows([][]any{{append([]Change{}, changes...)}})
		if _, err := tx.CopyFrom(ctx, pgx.Identifier{"healer_ddl", "role_changes"}, []string{"changes"}, rows); err != nil {
			return err
		}
		return tx.QueryRow(ctx, "SELECT healer_ddl.follow_roles($1::text::jsonb)", string(text)).Scan(&failures)
	})
	obstacles := map[Property]string{}
	for i, why := range failures[:min(len(failures), len(changes))] {
		if why != "" {
			obstacles[changes[i].Property] = why
		}
	}
	return obstacles, err
}
