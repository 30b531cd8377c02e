package fault

import (
	"context"
	"fmt"
	"strings"
)

// The supported engines of meshes, with their names in the cluster's file.
const (
	// Native is PostgreSQL's own logical replication.
	Native = "native"
	// Spock is the extension of that name.
	Spock = "spock"
)

// Engines returns the names of the engines.
func Engines() []string { return []string{Native, Spock} }

// On explains why the fault cannot be made in a mesh of an engine; nil if it can.
func (f Fault) On(engine string) error {
	if engine != Spock {
		return nil
	}
	switch f.Kind {
	case LinkHalfOpen:
		if f.Link == SQL {
			return nil
		}
		return Unable("Spock's apply worker leaves it to TCP to find a connection dead, and the proxy of the link keeps it alive", "use link_reset or link_cut")
	case SubscriptionDisable:
		return Unable("Spock up to 5.0.11 leaves out the transaction in which a subscription is disabled", "use link_cut with the link replication")
	case SubscriptionDrop:
		return Unable("spock.sub_drop drops the slot too, and the subscription could not go on where it was", "use link_cut with the link replication")
	case TableRewrite, TableRename, ColumnRename, ColumnDrop:
		return Unable("a mesh of Spock is migrated by replicating the DDL, not node by node", "leave it out")
	case Failover:
		return Unable("a local mesh of Spock has no standbys", "use backup_restore")
	case DisableOnError:
		return Unable("Spock has no such option of a subscription: spock.exception_behaviour is the whole server's", "leave it out")
	default:
		return nil
	}
}

// subscriptions has the SQL with which faults read and change a node's subscriptions,
// because each engine has its own catalogs and functions. %s is a name, as a literal
// unless stated otherwise.
type subscriptions struct {
	// workers selects the processes that apply for the subscriptions in a list of names.
	workers string
	// enabled has a row if the subscription is.
	enabled string
	// disable is a statement, enable one of PL/pgSQL; both take a name as name has it.
	disable, enable string
	name            func(string) string
	// fenced is a condition: Healer has fenced the subscription off.
	fenced string
	// applied returns a row if more than an LSN, the second %s, was applied for the
	// subscription.
	applied string
	// tables selects the node's replicated tables.
	tables string
}

// native returns those of PostgreSQL's own replication.
func native() subscriptions {
	return subscriptions{
		workers: `select pid from pg_stat_subscription where subname in (%s)`,
		enabled: `select subname::text from pg_subscription where subenabled and subname = %s`,
		disable: `alter subscription %s disable`, enable: `alter subscription %s enable`, name: identifier,
		fenced: `exists (select from pg_subscription s join pg_replication_origin o
			on o.roname like 'healer:fence:%%:' || s.oid || ':%%' where s.subname = %s)`,
		applied: `select external_id from pg_replication_origin_status join pg_subscription s
			on external_id = 'pg_' || s.oid where subname = %s and remote_lsn > %s::pg_lsn`,
		tables: `select quote_ident(schemaname) || '.' || quote_ident(tablename) as t
			from pg_publication_tables where pubname not like 'healer%'`,
	}
}

// spock returns those of the extension. An apply worker shows its subscription in its
// backend_type, and the origin has the name of the slot.
func spock() subscriptions {
	return subscriptions{
		workers: `select a.pid from pg_stat_activity a join spock.subscription s
			on a.backend_type like 'spock apply %%:' || s.sub_id where s.sub_name in (%s)`,
		enabled: `select sub_name::text from spock.subscription where sub_enabled and sub_name = %s`,
		disable: `select spock.sub_disable(%s)`, enable: `perform spock.sub_enable(%s)`, name: quote,
		fenced: `exists (select from spock.subscription s join pg_replication_origin o
			on o.roname like 'healer:fence:%%:' || s.sub_id || ':%%' where s.sub_name = %s)`,
		applied: `select external_id from pg_replication_origin_status join spock.subscription s
			on external_id = s.sub_slot_name::text where s.sub_name = %s and remote_lsn > %s::pg_lsn`,
		tables: `select distinct quote_ident(n.nspname) || '.' || quote_ident(c.relname) as t
			from spock.replication_set_table r join pg_class c on c.oid = r.set_reloid join pg_namespace n on n.oid = c.relnamespace`,
	}
}

// extension selects which extension replicates a database; empty for none.
const extension = `select case when to_regclass('spock.subscription') is null then '' else 'spock' end`

func subscriptionsBy(extension string) subscriptions {
	if extension == Spock {
		return spock()
	}
	return native()
}

func subscriptionsOf(ctx context.Context, db Database) (subscriptions, error) {
	by, err := texts(ctx, db, extension)
	return subscriptionsBy(strings.Join(by, "")), err
}

func (s subscriptions) toDisable(name string) string { return fmt.Sprintf(s.disable, s.name(name)) }

// toEnable renders the statement that enables a subscription, unless it was fenced off
// meanwhile: then Healer enables it when the other node is readmitted.
func (s subscriptions) toEnable(name string) string {
	return `do $$ begin if not ` + fmt.Sprintf(s.fenced, quote(name)) + ` then ` +
		fmt.Sprintf(s.enable, s.name(name)) + `; end if; end $$`
}
