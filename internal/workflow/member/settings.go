package member

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/postgres"
)

// setting is what ALTER DATABASE or ALTER ROLE has set for the sessions of the replicated database. pg_dump leaves these out.
type setting struct {
	// Role is empty if it holds for all roles. Local is set if it holds only in this database.
	Role        string
	Local       bool
	Name, Value string
}

// settingsSQL selects the roles and settings of a server. It leaves out the roles that agents create for subscriptions, and
// settings that describe the state of one node: that it records no schema changes, or is read-only. Nor does it select one that
// lets clients write on a read-only node.
const settingsSQL = `SELECT jsonb_build_object(
	'roles', (SELECT jsonb_object_agg(rolname, pg_has_role(oid, 'SET')) FROM pg_roles),
	'settings', (SELECT jsonb_agg(jsonb_build_object('role', r.rolname, 'local', setdatabase <> 0,
			'name', split_part(s, '=', 1), 'value', substr(s, strpos(s, '=') + 1)) ORDER BY r.rolname NULLS FIRST, setdatabase, s)
		FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole, unnest(setconfig) s
		WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
			AND coalesce(r.rolname, '') !~ '^healer_apply_' AND s !~ '^healer\.'
			AND (s !~* '^default_transaction_read_only=(of|f|n|0)' OR setrole IN (SELECT subowner FROM pg_subscription))
			AND NOT (setrole = 0 AND s ~ '^default_transaction_read_only=')))`

// serverSettings holds what ALTER DATABASE and ALTER ROLE have set on one server, and the roles that Healer can act as there.
type serverSettings struct {
	// Roles says for each role whether Healer's role may SET ROLE to it.
	Roles    map[string]bool
	Settings []setting
}

// alter returns the ALTER statement for the setting, without the value.
func (s setting) alter(database string) string {
	what := "ROLE " + postgres.Ident(s.Role)
	switch {
	case s.Role == "" && s.Local:
		what = "DATABASE " + postgres.Ident(database)
	case s.Role == "":
		what = "ROLE ALL"
	case s.Local:
		what += " IN DATABASE " + postgres.Ident(database)
	}
	return "ALTER " + what + " SET " + postgres.Ident(s.Name) + " TO "
}

// literal is the value as SQL. PostgreSQL quotes each element of some lists, so these are taken apart, as pg_dump does.
func (s setting) literal() string {
	if !slices.Contains([]string{"search_path", "temp_tablespaces", "session_preload_libraries", "local_preload_libraries"}, s.Name) || s.Value == "" {
		return postgres.Literal(s.Value)
	}
	elements := regexp.MustCompile(`"(?:[^"]|"")*"|[^,\s]+`).FindAllString(s.Value, -1)
	for i, e := range elements {
		if len(e) > 1 && e[0] == '"' {
			e = strings.ReplaceAll(e[1:len(e)-1], `""`, `"`)
		}
		elements[i] = postgres.Literal(e)
	}
	return strings.Join(elements, ", ")
}

func (s setting) String() string {
	if s.Role == "" {
		return s.Name
	}
	return s.Name + " of role " + s.Role
}

// lackingSettings returns a piece of SQL for each setting of the source that the node lacks, or has with another value.
func (r *filling) lackingSettings(ctx context.Context) (parts []part, err error) {
	var source, own serverSettings
	if err := errors.Join(r.Servers[r.source].JSON(ctx, &source, settingsSQL), r.Servers[r.node].JSON(ctx, &own, settingsSQL)); err != nil {
		return nil, err
	}
	database := r.Servers[r.node].Database()
	var brought, roleless, extra []string
	for _, s := range source.Settings {
		become, exists := own.Roles[s.Role]
		switch {
		case s.Role != "" && !exists:
			roleless = append(roleless, s.String())
		case !slices.ContainsFunc(own.Settings, func(o setting) bool { return o.alter(database)+o.literal() == s.alter(database)+s.literal() }):
			brought, parts = append(brought, s.String()), append(parts, r.settingPart(s, database, become))
		}
	}
	for _, o := range own.Settings {
		if !slices.ContainsFunc(source.Settings, func(s setting) bool { return o.alter(database) == s.alter(database) }) {
			extra = append(extra, o.String())
		}
	}
	noteAny := func(what string, settings []string) {
		if len(settings) > 0 {
			r.note("%s %s: %s", r.node, what, strings.Join(settings, ", "))
		}
	}
	noteAny("gets these settings from "+r.source, brought)
	noteAny("does not get these settings, because the roles that they belong to do not exist there", roleless)
	noteAny("keeps these settings, which "+r.source+" does not have", extra)
	return parts, nil
}

// settingPart returns the SQL that applies a setting. A role may change its own settings, so if become is set and Healer's
// role lacks the privilege, the SQL retries as that role.
func (r *filling) settingPart(s setting, database string, become bool) part {
	sql := s.alter(database) + s.literal()
	hint := "as a superuser on " + r.node + ": " + sql
	if strings.Contains(s.Name, ".") { // applications keep secrets there, and errors are published
		hint = "as a superuser on " + r.node + `, with the value that \drds shows on ` + r.source + ": " + s.alter(database) + "..."
	}
	if become {
		block := "BEGIN " + sql + "; EXCEPTION WHEN insufficient_privilege THEN SET LOCAL ROLE " + postgres.Ident(s.Role) + "; " + sql + "; RESET ROLE; END"
		sql = "DO " + postgres.Literal(block)
	}
	return part{sql: sql, fault: func(err error) error {
		if !postgres.Is(err, "42501") { // insufficient_privilege
			hint = "make the setting valid on " + r.node + ", or reset it on " + r.source
		}
		return codes.New("setting_refused").On(r.node).Remedy(hint).
			Errorf("cannot copy the setting %s from %s: %s", s, r.source, serverMessage(err))
	}}
}

// bringSettings gives the node the source's settings. Otherwise clients might get a different time zone or search path there.
func (r *filling) bringSettings(ctx context.Context) error {
	parts, err := r.lackingSettings(ctx)
	if err != nil {
		return err
	}
	return r.try(ctx, r.node, parts, "COMMIT")
}
