package roles

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/jackc/pgx/v5"

	"healer/postgres"
)

// rounds limits how often one call compares a node again. A change can wait for another, as a grant does for its grantor's.
const rounds = 4

const grantSQL = `BEGIN
IF pg_catalog.to_regclass($$healer_ddl.role_changes$$) IS NOT NULL THEN
	GRANT INSERT ON healer_ddl.role_changes TO %[1]s;
	GRANT EXECUTE ON FUNCTION healer_ddl.role_secrets, healer_ddl.follow_roles, healer_ddl.lock_roles TO %[1]s;
	IF NOT pg_catalog.array_eq(healer_ddl.reserved_roles(), ARRAY[%[2]s]::pg_catalog.name[]) THEN
		CREATE OR REPLACE FUNCTION healer_ddl.reserved_roles() RETURNS pg_catalog.name[] LANGUAGE sql STABLE
		RETURN ARRAY[%[2]s]::pg_catalog.name[];
	END IF;
END IF;
END`

// Grant returns the statement with which a superuser lets Healer's role change roles other than the local ones, once
// the event triggers are installed.
func Grant(role string, local []string) string {
	names := make([]string, len(local))
	for i, name := range local {
		names[i] = postgres.Literal(name)
	}
	return "DO " + postgres.Literal(fmt.Sprintf(grantSQL, postgres.Ident(role), strings.Join(names, ", ")))
}

var errLaterPrimary = errors.New("this node already has the roles of a later primary")

// Mesh is the nodes whose roles are to be alike.
type Mesh struct {
	Servers map[string]*postgres.Server
	// Local has the roles that are only compared. Without Copy, all are.
	Local []string
	Copy  bool
	// Advise holds back all that Copy would change. Passwords are still compared.
	Advise bool
}

// Lead reads the primary of a term, and reports whether it has changed since the last result.
func (m Mesh) Lead(ctx context.Context, primary string, term uint64, last State) (_ State, changed bool, _ error) {
	now, err := read(ctx, m.Servers[primary], m.Copy)
	if err != nil {
		return last, false, err
	}
	counts := now.permitted && !m.Advise
	changed = !maps.Equal(now.properties, last.properties) || counts && now.taken.Term != term
	if !changed || !counts {
		return now, changed, nil
	}
	if now.taken.Term != term {
		now.taken = now.taken.inheriting(now.taken)
	}
	now.taken.Term, now.taken.Primary = term, primary
	now.taken.Serial++
	err = m.transact(ctx, primary, func(tx transaction) error {
		_, err := tx.apply(ctx, nil, now.after(now))
		return err
	})
	if err != nil {
		return last, false, err
	}
	return now, true, nil
}

// Follow gives a node what the primary has, and returns the differences that remain.
// It fails rather than undo changes that the primary has missed.
func (m Mesh) Follow(ctx context.Context, node string, primary State) ([]Change, error) {
	now, err := read(ctx, m.Servers[node], primary.permitted)
	if err != nil {
		return nil, err
	}
	left := Compare(primary, now, m.Local)
	alike := len(due(left)) == 0
	switch {
	case !m.Copy, m.Advise:
		return left, nil
	case !now.permitted:
		return append([]Change{unpermitted()}, left...), nil
	case now.taken.Term > primary.taken.Term:
		return nil, errLaterPrimary
	case alike && now.after(primary).equal(now.taken):
		return left, nil
	case !alike && now.taken.exceeds(primary.taken, node):
		return left, missed(node, primary.taken)
	}
	err = m.transact(ctx, node, func(tx transaction) (err error) {
		left, err = m.level(ctx, tx, now, primary)
		return err
	})
	return left, err
}

// level takes a node from now to want, and returns the differences that remain. All rounds are one transaction, so a
// node never has a state's position with only a part of it.
func (m Mesh) level(ctx context.Context, tx transaction, now, want State) ([]Change, error) {
	left := Compare(want, now, m.Local)
	for range rounds {
		tried := due(left)
		obstacles, err := tx.apply(ctx, tried, now.after(want))
		if err != nil || len(obstacles) == len(tried) {
			for i, c := range left {
				left[i].Obstacle = cmp.Or(c.Obstacle, obstacles[c.Property])
			}
			return left, err
		}
		now, err = read(ctx, tx, true)
		if err != nil {
			return left, err
		}
		if now.led > want.taken.Term { // it has clients, whose changes its agent may not have counted yet
			return left, errLaterPrimary
		}
		left = Compare(want, now, m.Local)
	}
	return left, nil
}

// unpermitted stands for the passwords, which may differ unseen.
func unpermitted() Change {
	return Change{Property: Property{Kind: kindSetting, Name: password}, Obstacle: "a superuser must first run the SQL that healer grants --readable prints, on all nodes"}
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

// transaction changes the roles of a node.
type transaction struct {
	tx   postgres.Tx
	node string
}

// transact limits how long an agent that stalls can hold its locks on roles.
func (m Mesh) transact(ctx context.Context, node string, do func(transaction) error) error {
	limits := []string{postgres.LockWait, "idle_in_transaction_session_timeout = '10s'"}
	return m.Servers[node].Tx(ctx, limits, func(tx postgres.Tx) error { return do(transaction{tx, node}) })
}

func (t transaction) Name() string { return t.node }

func (t transaction) JSON(ctx context.Context, into any, sql string, args ...any) error {
	var text []byte
	if err := t.tx.QueryRow(ctx, sql, args...).Scan(&text); err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

// apply makes the changes, and returns why some have failed.
func (t transaction) apply(ctx context.Context, changes []Change, taken reading) (map[Property]string, error) {
	text, err := json.Marshal(taken)
	if err != nil {
		return nil, err
	}
	rows := pgx.CopyFromRows([][]any{{append([]Change{}, changes...)}})
	_, err = t.tx.CopyFrom(ctx, pgx.Identifier{"healer_ddl", "role_changes"}, []string{"changes"}, rows)
	if err != nil {
		return nil, err
	}
	var failures []string
	err = t.tx.QueryRow(ctx, "SELECT healer_ddl.follow_roles($1::text::jsonb)", string(text)).Scan(&failures)
	obstacles := map[Property]string{}
	for i, why := range failures[:min(len(failures), len(changes))] {
		if why != "" {
			obstacles[changes[i].Property] = why
		}
	}
	return obstacles, err
}
