package fault

import (
	"context"
	"fmt"
	"strings"
)

// The faults of this file are not failures, but ways in which administrators configure
// databases and subscriptions, and which do not affect PostgreSQL's own apply workers.

// databaseSettings selects the settings of the current database, as name=value.
const databaseSettings = `select setting from pg_db_role_setting, unnest(setconfig) setting
	where setdatabase = (select oid from pg_database where datname = current_database()) and setrole = 0`

// setDatabase changes the node's database settings, and restores the previous ones at the
// end. It sets its own session to read write, because the database may be set to read
// only.
func setDatabase(settings ...string) injection {
	return func(ctx context.Context, a *Active) error {
		db := a.db()
		alter := func(each func(name, value string) string) string {
			var sql strings.Builder
			for _, s := range settings {
				name, value, _ := strings.Cut(s, "=")
				// An older server lacks some of them.
				fmt.Fprintf(&sql, `if exists (select from pg_settings where name = %s) then
					execute format('alter database %%I %%s', current_database(), %s); end if; `, quote(name), quote(each(name, value)))
			}
			return `begin read write; do $$ begin ` + sql.String() + `end $$; commit`
		}
		had, err := texts(ctx, db, databaseSettings)
		if err != nil {
			return err
		}
		a.onHeal(func(ctx context.Context) error {
			return write(ctx, db, alter(func(name, _ string) string {
				for _, s := range had {
					if value, ok := strings.CutPrefix(s, name+"="); ok {
						return "set " + name + " = " + quote(value)
					}
				}
				return "reset " + name
			}))
		})
		if err := db.Exec(ctx, alter(func(name, value string) string { return "set " + name + " = " + quote(value) })); err != nil {
			return moot(err)
		}
		set, err := texts(ctx, db, databaseSettings)
		if len(set) == 0 {
			return err
		}
		return a.prove(err, "the catalog has %s", strings.Join(set, ", "))
	}
}

// write runs the SQL that ends a fault, as soon as the server accepts it: it may still be
// starting.
func write(ctx context.Context, db Database, sql string) error {
	return await(ctx, func() error { return db.Exec(ctx, sql) })
}

// disableOnError lets a subscription be disabled at the first failure of its worker. At
// the end it is enabled, as by its administrator.
func disableOnError(ctx context.Context, a *Active) error {
	db := a.db()
	for _, name := range a.subscriptions() {
		reason := fmt.Sprintf("subscription %s of %s does not exist, or has that setting already", name, a.Node)
		if _, err := some(ctx, db, `select '' from pg_subscription where not subdisableonerr and subname = `+quote(name), reason); err != nil {
			return err
		}
		a.onHeal(func(ctx context.Context) error {
			if err := write(ctx, db, `begin read write; alter subscription `+identifier(name)+` set (disable_on_error = false); commit`); err != nil {
				return err
			}
			return db.Exec(ctx, native().toEnable(name))
		})
		if err := db.Exec(ctx, `alter subscription `+identifier(name)+` set (disable_on_error = true)`); err != nil {
			return err
		}
	}
	a.Proof = "the catalog says so"
	return nil
}

// subscriptionDrop drops a subscription but not its slot. At the end it is created again,
// and continues where it was.
func subscriptionDrop(ctx context.Context, a *Active) error {
	db, name := a.db(), a.world.Subscription(a.Node, a.Fault.Peer)
	// Its definition, as the statement that creates it again.
	made, err := some(ctx, db, `select format('create subscription %I connection %L publication %s with (origin = %s, streaming = off, copy_data = false, create_slot = false, enabled = false, slot_name = %L)',
		subname, subconninfo, (select string_agg(quote_ident(p), ', ') from unnest(subpublications) p), suborigin, subslotname)
		from pg_subscription s where subenabled and subname = `+quote(name)+`
			and not exists (select from pg_replication_origin o where o.roname like 'healer:fence:%:' || s.oid || ':%')`,
		fmt.Sprintf("subscription %s of %s does not exist, or is not enabled", name, a.Node))
	if err != nil {
		return err
	}
	if err := db.Exec(ctx, `alter subscription `+identifier(name)+` disable`); err != nil {
		return err
	}
	a.onHeal(func(ctx context.Context) error { return db.Exec(ctx, native().toEnable(name)) })
	progress, err := awaitRow(ctx, db, `select coalesce(pg_replication_origin_progress('pg_' || s.oid, true), '0/0')::text from pg_subscription s
		where subname = `+quote(name)+` and not exists (select from pg_stat_subscription t where t.subid = s.oid and t.pid is not null)`,
		"the worker of subscription "+name+" still runs")
	if err != nil {
		return err
	}
	if err := execAll(ctx, db, `alter subscription `+identifier(name)+` set (slot_name = none)`, `drop subscription `+identifier(name)); err != nil {
		return err
	}
	a.undo = a.undo[:len(a.undo)-1]
	a.onHeal(func(ctx context.Context) error {
		// This reads the publications of the other node, which may be down for a moment.
		if err := write(ctx, db, made[0]); err != nil {
			return err
		}
		return db.Exec(ctx, `select pg_replication_origin_advance('pg_' || oid, `+quote(progress)+`) from pg_subscription where subname = `+quote(name)+`;
			alter subscription `+identifier(name)+` enable`)
	})
	a.Proof = "the catalog has no subscription " + name
	return nil
}
