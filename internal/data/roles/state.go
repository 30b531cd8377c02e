package roles

import (
	"context"
	"strings"

	"healer/internal/rules/term"
)

// State is what a node has.
type State struct {
	// The value of a role itself is its id: the server's system identifier, which its clones share, the node's name, and the OID.
	properties map[Property]string
	// agent is Healer's role. permitted is set if that may change roles.
	agent     string
	permitted bool
	taken     reading
	// versions has a value for each role that any ALTER ROLE changes. It is nil if healer_ddl is too old for that.
	versions map[string]string
	// workers are the owners of the subscriptions.
	workers []string
	// led is the latest term that the node knows of, if it is that term's primary.
	led uint64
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

// agrees reports whether both have the same value for a property, or both lack it.
func (s State) agrees(o State, p Property) bool {
	mine, has := s.properties[p]
	theirs, have := o.properties[p]
	return has == have && mine == theirs
}

// followed reports whether a primary has had the node's role.
func (s State) followed(role string) bool { return s.taken.IDs[s.oid(role)] != "" }

// isAnother reports whether the primary has given the name of the node's role to another one.
func (s State) isAnother(role string, primary State) bool {
	source, was, _ := strings.Cut(s.taken.IDs[s.oid(role)], "/")
	now, same := strings.CutPrefix(primary.id(role), source+"/")
	return same && now != was
}

// permittedSQL accepts the function only in a superuser's schema, where no other role can have put it.
const permittedSQL = `SELECT to_jsonb(EXISTS (
	SELECT FROM pg_proc f JOIN pg_namespace n ON n.oid = pronamespace JOIN pg_roles r ON r.oid = nspowner
	WHERE nspname = 'healer_ddl' AND proname = 'follow_roles' AND rolsuper
		AND has_function_privilege(f.oid, 'EXECUTE')))`

// propertiesSQL reads what any role may. It leaves out the roles that agents make for the apply workers, and the predefined ones, which
// differ between major versions.
const propertiesSQL = `WITH r AS (SELECT * FROM pg_roles WHERE rolname !~ '^(pg_|healer_apply_)'),
	who AS (SELECT oid, rolname FROM r UNION ALL SELECT 0, ''), d AS (SELECT * FROM pg_database WHERE datname = current_database())
SELECT jsonb_build_object('agent', session_user, 'properties', jsonb_agg(p), 'database', current_database(),
	'marks', ARRAY(SELECT roname FROM pg_replication_origin),
	'workers', ARRAY(SELECT pg_get_userbyid(subowner) FROM pg_subscription))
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

// source is a server, or a transaction on one.
type source interface {
	Name() string
	JSON(ctx context.Context, into any, sql string, args ...any) error
}

// read includes the passwords only on request. Unless they are copied, they differ by their salts.
// It reads the position first, so that it never gives old properties the position of new ones.
func read(ctx context.Context, s source, secrets bool) (State, error) {
	state := State{properties: map[Property]string{}}
	if secrets {
		if err := state.readSecrets(ctx, s); err != nil {
			return State{}, err
		}
	}
	var public struct {
		Agent, Database string
		Marks, Workers  []string
		Properties      []Change
	}
	if err := s.JSON(ctx, &public, propertiesSQL, s.Name()); err != nil {
		return State{}, err
	}
	state.agent, state.workers = public.Agent, public.Workers
	for _, p := range public.Properties {
		state.properties[p.Property] = *p.Value
	}
	var latest term.Record
	for _, mark := range public.Marks {
		if r, is := term.ParseRecord(public.Database, mark); is && r.Number > latest.Number {
			latest = r
		}
	}
	if latest.Node == s.Name() {
		state.led = latest.Number
	}
	return state, nil
}

func (s *State) readSecrets(ctx context.Context, from source) error {
	if err := from.JSON(ctx, &s.permitted, permittedSQL); err != nil || !s.permitted {
		return err
	}
	var secret struct {
		reading
		Passwords, Digests, Versions map[string]string
	}
	if err := from.JSON(ctx, &secret, "SELECT healer_ddl.role_secrets()"); err != nil {
		return err
	}
	s.taken, s.versions = secret.reading, secret.Versions
	for role, hash := range secret.Passwords {
		s.properties[Property{Kind: kindAttribute, Role: role, Name: password}] = hash
	}
	for role, digest := range secret.Digests {
		s.properties[Property{Kind: kindDigest, Role: role, Name: password}] = digest
	}
	return nil
}
