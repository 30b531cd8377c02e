package roles

import (
	"cmp"
	"context"
	"maps"
	"strings"

	"healer/postgres"
)

// State is what a node has.
type State struct {
	// The value of a role itself is its id: the server's system identifier, which its clones share, the node's name, and the OID.
	properties map[Property]string
	// agent is Healer's role. permitted is set if that may change roles.
	agent     string
	permitted bool
	taken     reading
}

// position orders the states of all primaries. Serial grows with each change within a primary's Term.
type position struct {
	Term   uint64 `json:"term"`
	Serial uint64 `json:"serial"`
}

func (p position) compare(o position) int {
	return cmp.Or(cmp.Compare(p.Term, o.Term), cmp.Compare(p.Serial, o.Serial))
}

// reading says which state of a primary a node has taken.
type reading struct {
	position
	Primary string `json:"primary"`
	// Inherited is the latest state of an earlier term that this one includes.
	Inherited position `json:"inherited"`
	// IDs has, by OID, the id that each of the node's roles last had on a primary.
	IDs map[string]string `json:"ids"`
}

func (r reading) equal(o reading) bool {
	return r.position == o.position && r.Inherited == o.Inherited && maps.Equal(r.IDs, o.IDs)
}

// exceeds reports whether the node has followed an earlier primary further than the given one has. What only a lost primary
// itself has does not count: it is given up like its unsent commits, because it could come back long after it was last wanted.
func (r reading) exceeds(primary reading, node string) bool {
	return r.Term < primary.Term && r.Primary != node && r.compare(primary.Inherited) > 0
}

func (s State) id(role string) string { return s.properties[Property{Kind: kindRole, Role: role}] }

func (s State) oid(role string) string {
	_, oid, _ := strings.Cut(s.id(role), "/")
	return oid
}

func (s State) has(role string) bool {
	return role == "" || strings.HasPrefix(role, "pg_") || s.id(role) != ""
}

func (s State) is(role, attribute string) bool {
	_, is := s.properties[Property{Kind: kindAttribute, Role: role, Name: attribute}]
	return is
}

// followed reports whether a primary has had the node's role.
func (s State) followed(role string) bool { return s.taken.IDs[s.oid(role)] != "" }

// isAnother reports whether the primary has given the name of the node's role to another one.
func (s State) isAnother(role string, primary State) bool {
	source, was, _ := strings.Cut(s.taken.IDs[s.oid(role)], "/")
	now, same := strings.CutPrefix(primary.id(role), source+"/")
	return same && now != was
}

// propertiesSQL reads what any role may. It leaves out the roles that agents make for the apply workers, and the predefined ones, which
// differ between major versions. It accepts the function only in a superuser's schema, where no other role can have put it.
const propertiesSQL = `WITH r AS (SELECT * FROM pg_roles WHERE rolname !~ '^(pg_|healer_apply_)'),
	who AS (SELECT oid, rolname FROM r UNION ALL SELECT 0, ''), d AS (SELECT * FROM pg_database WHERE datname = current_database())
SELECT jsonb_build_object('agent', session_user, 'properties', jsonb_agg(p), 'permitted', EXISTS (
	SELECT FROM pg_proc f JOIN pg_namespace n ON n.oid = pronamespace JOIN r ON r.oid = nspowner
	WHERE nspname = 'healer_ddl' AND proname = 'follow_roles' AND rolsuper AND has_function_privilege(f.oid, 'EXECUTE')))
FROM (
	SELECT 'role', rolname::text, '', '', (SELECT system_identifier FROM pg_control_system()) || ':' || $1::text || '/' || oid FROM r
	UNION ALL SELECT 'attribute', rolname, name, '', value FROM r, LATERAL (VALUES ('SUPERUSER', rolsuper::text), ('REPLICATION', rolreplication::text),
		('LOGIN', rolcanlogin::text), ('INHERIT', rolinherit::text), ('CREATEDB', rolcreatedb::text), ('CREATEROLE', rolcreaterole::text),
		('BYPASSRLS', rolbypassrls::text), ('CONNECTION LIMIT', rolconnlimit::text),
		('VALID UNTIL', (to_jsonb(rolvaliduntil AT TIME ZONE 'UTC') #>> '{}') || CASE WHEN isfinite(rolvaliduntil) THEN 'Z' ELSE '' END)) a(name, value)
		WHERE value NOT IN ('false', '-1', 'infinity')
	UNION ALL SELECT 'membership', rolname, pg_get_userbyid(roleid)::text, CASE grantor WHEN 10 THEN '' ELSE pg_get_userbyid(grantor)::text END,
		concat_ws(' ', CASE WHEN admin_option THEN 'admin' END, CASE WHEN j @> '{"inherit_option": true}' THEN 'inherit' END, CASE WHEN j @> '{"set_option": true}' THEN 'set' END)
		FROM pg_auth_members m JOIN r ON r.oid = member, to_jsonb(m) j WHERE pg_get_userbyid(roleid) !~ '^healer_apply_'
	UNION ALL SELECT 'privilege', rolname, privilege_type, '', bool_or(is_grantable)::text
		FROM d, aclexplode(coalesce(datacl, acldefault('d', datdba))) JOIN who ON who.oid = grantee WHERE grantee <> datdba GROUP BY rolname, privilege_type
	UNION ALL SELECT 'attribute', '', 'OWNER', '', pg_get_userbyid(datdba) FROM d
	UNION ALL SELECT CASE setdatabase WHEN 0 THEN 'setting' ELSE 'database setting' END, rolname, split_part(s, '=', 1), '', substr(s, strpos(s, '=') + 1)
		FROM pg_db_role_setting JOIN who ON who.oid = setrole, unnest(setconfig) s WHERE setdatabase IN (0, (SELECT oid FROM d))
) p(kind, role, name, grantor, value)`

// read includes the passwords only if they are to be copied. Otherwise they would differ by their salts.
func read(ctx context.Context, s *postgres.Server, copying bool) (State, error) {
	var public struct {
		Agent      string
		Permitted  bool
		Properties []Change
	}
	if err := s.JSON(ctx, &public, propertiesSQL, s.Name()); err != nil {
		return State{}, err
	}
	state := State{properties: map[Property]string{}, agent: public.Agent, permitted: public.Permitted && copying}
	for _, p := range public.Properties {
		state.properties[p.Property] = *p.Value
	}
	if !state.permitted {
		return state, nil
	}
	var secret struct {
		reading
		Passwords map[string]string
	}
	if err := s.JSON(ctx, &secret, "SELECT healer_ddl.role_secrets()"); err != nil {
		return State{}, err
	}
	state.taken = secret.reading
	for role, hash := range secret.Passwords {
		state.properties[Property{Kind: kindAttribute, Role: role, Name: password}] = hash
	}
	return state, nil
}
