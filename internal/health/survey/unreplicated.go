package survey

import (
	"context"
	"slices"

	"healer/internal/health"
	"healer/topology"
)

// unreplicatedSQL selects a health.Unreplicated, with all lasting slots.
const unreplicatedSQL = `SELECT jsonb_build_object(` + besideTablesSQL + `,
	'slots', ARRAY(SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary AND slot_name !~ '^pg_\d+_sync_' ORDER BY 1),
	'tables', ARRAY(SELECT (pg_identify_object(c.tableoid, c.oid, 0)).identity FROM pg_extension JOIN pg_class c ON c.oid = ANY (extconfig)
		WHERE relkind = 'r' AND c.oid NOT IN (SELECT srrelid FROM pg_subscription_rel) ORDER BY 1),
	'indexes', ARRAY(SELECT (pg_identify_object(c.tableoid, c.oid, 0)).identity FROM pg_index JOIN pg_class c ON c.oid = indexrelid
		WHERE NOT indisvalid AND relkind = 'i' AND NOT EXISTS (` + buildingSQL + `) ORDER BY 1),
	'on_temporary', ARRAY(` + onTemporarySQL + `),
	'from_oids', ARRAY(SELECT (pg_identify_object(c.tableoid, c.oid, adnum)).identity FROM pg_attrdef JOIN pg_class c ON c.oid = adrelid
		WHERE strpos(adbin::text, ':varattno -6 ') > 0 AND relpersistence = 'p' ORDER BY 1))`

// onTemporarySQL selects the lasting objects that depend on one in a temporary schema, or on its row type or array type. Defaults,
// rules and the like have no schema, and are left out.
const onTemporarySQL = `WITH RECURSIVE temporary(class, id) AS (
		SELECT classid, objid FROM pg_namespace n JOIN pg_depend ON (refclassid, refobjid) = (n.tableoid, n.oid) WHERE starts_with(nspname, 'pg_temp_')
		UNION SELECT classid, objid FROM temporary JOIN pg_depend ON (refclassid, refobjid) = (class, id) WHERE deptype = 'i')
	SELECT DISTINCT concat(o.type, ' ', o.identity) FROM temporary JOIN pg_depend ON (refclassid, refobjid) = (class, id),
		LATERAL pg_identify_object(classid, objid, objsubid) o
	WHERE deptype = 'n' AND (classid, objid) NOT IN (TABLE temporary) AND o.schema !~ '^pg_(toast_)?temp' ORDER BY 1`

// buildingSQL finds the lock that a concurrent build or drop holds on the table, whose index is invalid meanwhile. Any role can read
// locks, but not the progress of other roles' commands.
const buildingSQL = `SELECT FROM pg_locks JOIN pg_database d ON d.oid = database
	WHERE datname = current_database() AND relation = indrelid AND mode = 'ShareUpdateExclusiveLock'`

const besideTablesSQL = `'large_objects', EXISTS (SELECT FROM pg_largeobject_metadata),
	'databases', ARRAY(SELECT quote_ident(datname) FROM pg_database
		WHERE datallowconn AND NOT datistemplate AND datname NOT IN (current_database(), 'postgres') ORDER BY 1)`

// Unreplicated reads what the primary has that no other node gets.
func (s Survey) Unreplicated(ctx context.Context, n topology.NodeState) (u health.Unreplicated, _ error) {
	err := s.Servers[n.Name].JSON(ctx, &u, unreplicatedSQL)
	u.Slots = slices.DeleteFunc(u.Slots, func(name string) bool {
		return !slices.ContainsFunc(n.Slots, func(slot topology.Slot) bool { return slot.Name == name && slot.Kind == topology.SlotForeign })
	})
	return u, err
}
