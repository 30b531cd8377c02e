package spock

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/postgres/engine"
	"healer/postgres/spock/wire"
	"healer/topology"
)

// answer is the result of Survey.
type answer struct {
	reading
	Release string `json:"release"`
	// Libraries is output_plugin_libraries, null where the server does not have it.
	Libraries *string `json:"libraries"`
	// Behaviour is spock.exception_behaviour, Logging spock.exception_logging, ReadOnly spock.readonly.
	Behaviour string `json:"behaviour"`
	Logging   string `json:"logging"`
	ReadOnly  string `json:"readonly"`
	Standbys  string `json:"standbys"`
	// Deltas are tables with columns to which Spock adds changes instead of replacing the
	// value.
	Deltas []string `json:"deltas"`
	// Empty are recovery slots without WAL.
	Empty []string `json:"empty"`
}

// Survey reads settings, ids, tables with columns to which changes are added, and
// recovery slots without WAL. Such columns have options of Spock's patches to PostgreSQL
// (docs/operating/conflicts.md).
func (Dialect) Survey() string {
	return `SELECT jsonb_build_object('node', n.node_name, 'self', l.node_id::bigint,
		'version', spock.spock_version_num(), 'release', spock.spock_version(), 'origins', ` + idsSQL + `,
		'libraries', current_setting('output_plugin_libraries', true),
		'behaviour', coalesce(current_setting('spock.exception_behaviour', true), ''),
		'logging', coalesce(current_setting('spock.exception_logging', true), ''),
		'readonly', coalesce(current_setting('spock.readonly', true), ''),
		'standbys', coalesce(current_setting('synchronous_standby_names', true), ''),
		'deltas', (SELECT coalesce(jsonb_agg(DISTINCT t.set_reloid::regclass::text), '[]') FROM spock.replication_set_table t
			JOIN pg_attribute a ON a.attrelid = t.set_reloid AND NOT a.attisdropped AND a.attnum > 0
			WHERE a.attoptions::text ~ '(log_old_value|delta_apply_function)='),
		'empty', (SELECT coalesce(jsonb_agg(slot_name ORDER BY slot_name), '[]') FROM pg_replication_slots
			WHERE database = current_database() AND (slot_name LIKE 'spk\_recovery\_%' OR slot_name LIKE 'spock\_%\_recovery\_%')
			AND (restart_lsn IS NULL OR coalesce(plugin, '') = '')))
	FROM spock.local_node l JOIN spock.node n ON n.node_id = l.node_id`
}

// Surveyed returns what the node lacks.
func (Dialect) Surveyed(raw []byte) ([]topology.Finding, error) {
	var a answer
	if err := json.Unmarshal(raw, &a); err != nil {
		return nil, fmt.Errorf("cannot parse the result of Healer's query of the spock catalog tables: %w", err)
	}
	var out []topology.Finding
	add := func(wrong, blocking bool, code, remedy, format string, args ...any) {
		if wrong {
			out = append(out, codes.New(code).Unready(blocking).Remedy(remedy).Findingf(format, args...))
		}
	}
	add(a.Version < 50000 || a.Version >= 70000, true, "spock_version", "use a version of Healer that supports it",
		"Spock %s is not supported: Healer supports Spock 5 and 6", a.Release)
	add(a.Libraries != nil && !listed(*a.Libraries, wire.Plugin), true, "output_plugin_libraries",
		fmt.Sprintf("ALTER SYSTEM SET output_plugin_libraries = 'pgoutput, test_decoding, %s'", wire.Plugin),
		"output_plugin_libraries does not list %s: no replication slot with that plugin can be created or read", wire.Plugin)
	if _, _, err := read(raw); err != nil {
		add(true, true, "origin_ambiguous", "drop that replication origin, or give the node another name", "%v", err)
	}
	add(a.Behaviour == "discard" || a.Behaviour == "transdiscard", false, "exception_behaviour",
		"ALTER SYSTEM SET spock.exception_behaviour = 'sub_disable'",
		"spock.exception_behaviour is %s: a transaction that fails counts as applied, and a recovery cannot replay it from this node", a.Behaviour)
	add(a.Logging == "none", false, "exception_logging", "ALTER SYSTEM SET spock.exception_logging = 'all'",
		"spock.exception_logging is none: nothing shows which transactions Spock discards, or which rows it misses")
	add(a.ReadOnly == "all", true, "readonly", "ALTER SYSTEM SET spock.readonly = 'off'",
		"spock.readonly is all: this node applies no replicated changes")
	add(a.Standbys != "", false, "synchronous_standby_names", "keep the standbys running, or clear synchronous_standby_names while a node is lost",
		"synchronous_standby_names is %q: %s sends a transaction only after those standbys have it, so a recovery waits for them too", a.Standbys, wire.Plugin)
	add(len(a.Deltas) > 0, false, engine.UncarriedTables, "do not drop the recovery slots, which retain these changes",
		"Spock applies columns of %s as deltas: if the WAL of missing transactions is gone, a recovery cannot copy the rows instead", strings.Join(a.Deltas, ", "))
	add(len(a.Empty) > 0, false, "recovery_slot_empty", "drop the slot; Healer creates its own",
		"recovery slot %s has no readable WAL", strings.Join(a.Empty, ", "))
	return out, nil
}

// listed reports whether a list of names, as in a setting, contains the name.
func listed(list, name string) bool {
	return slices.ContainsFunc(strings.Split(list, ","), func(s string) bool {
		return strings.Trim(strings.TrimSpace(s), `"`) == name
	})
}
