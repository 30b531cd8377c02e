package snapshot

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/internal/session"
	"healer/internal/rules/term"
	"healer/postgres/mark"
	"healer/topology"
)

// Reader reads the complete state of servers.
type Reader struct {
	// Nodes are all nodes, Namespace the schema whose tables are read. Its view entries
	// is aggregated by transaction.
	Nodes     []string
	Namespace string
	// Provider returns the node from which a subscription of the node reads; empty if it
	// does not belong to the mesh.
	Provider func(node, subscription string) string
}

// Server reads one server. There should be no writes meanwhile, because the tables are
// read one after another.
func (r Reader) Server(ctx context.Context, node string, conn *pgx.Conn) (history.Server, error) {
	out := history.Server{Node: node, Tables: map[string][]history.Row{}, Progress: map[string]topology.LSN{}}
	for _, part := range []struct {
		what string
		read func(context.Context, *pgx.Conn, *history.Server) error
	}{
		{"journal", r.journal},
		{"tables", r.tables},
		{"sums", r.sums},
		{"progress", r.progress},
		{"slots", r.slots},
		{"marks", r.marks},
		{"locks", r.locks},
	} {
		if err := part.read(ctx, conn, &out); err != nil {
			return history.Server{}, fmt.Errorf("snapshot of %s: %s: %w", node, part.what, err)
		}
	}
	return out, nil
}

func (r Reader) journal(ctx context.Context, conn *pgx.Conn, into *history.Server) error {
	rows := session.Query(ctx, conn, fmt.Sprintf(`select node, client, sequence,
			min(total), count(*), count(distinct op), min(writer), max(writer)
		from %s group by 1, 2, 3`, pgx.Identifier{r.Namespace, "entries"}.Sanitize()))
	var e history.Entry
	var node string
	var client int
	var sequence int64
	_, err := pgx.ForEachRow(rows, []any{&node, &client, &sequence, &e.Of, &e.Rows, &e.Distinct, &e.First, &e.Last}, func() error {
		e.Transaction = history.TransactionID(node, client, sequence)
		into.Journal = append(into.Journal, e)
		return nil
	})
	return err
}

// kept is the number of characters from which PostgreSQL certainly stores the column pad
// outside of the row (TOAST_TUPLE_THRESHOLD is about 2,000 bytes, and what clients write
// does not compress).
const kept = 2500

// table is how one table is read. Tables and columns may have been renamed, so First is taken from
// the name of the primary key, and Number is the first integer column outside of it.
type table struct{ First, Name, Key, Number string }

// tables reads every table with a primary key and a column tx.
func (r Reader) tables(ctx context.Context, conn *pgx.Conn, into *history.Server) error {
	rows := session.Query(ctx, conn, `select
			(select regexp_replace(relname, '_pkey$', '') from pg_class where oid = i.indexrelid),
			c.oid::regclass::text,
			(select string_agg(format('t.%I::text', attname), $$ || '/' || $$ order by array_position(i.indkey::int2[], attnum))
				from pg_attribute where attrelid = c.oid and attnum = any(i.indkey)),
			coalesce((select format('t.%I', attname) from pg_attribute where attrelid = c.oid and attnum <> all(i.indkey)
				and atttypid in ('integer'::regtype, 'bigint'::regtype) order by attnum limit 1), 'null')
		from pg_class c join pg_index i on i.indrelid = c.oid and i.indisprimary
		where c.relnamespace = $1::regnamespace and c.relkind = 'r'
			and exists (select from pg_attribute tx where tx.attrelid = c.oid and tx.attname = 'tx' and not tx.attisdropped)`, r.Namespace)
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[table])
	if err != nil {
		return err
	}
	for _, t := range all {
		into.Tables[t.First], err = t.rows(ctx, conn)
		if err != nil {
			return fmt.Errorf("%s: %w", t.Name, err)
		}
	}
	return nil
}

// rows reads the table. A value of column pad begins with the transaction that wrote it. A short one
// shows nothing: it is sent with every write of the row, also by a writer that had an old one.
func (t table) rows(ctx context.Context, conn *pgx.Conn) ([]history.Row, error) {
	rows := session.Query(ctx, conn, fmt.Sprintf(`select concat_ws('@', %[1]s, to_jsonb(t) ->> 'born'),
			t::text, coalesce(%[4]s::text, 'null'), t.tx,
			case when length(to_jsonb(t) ->> 'pad') > %[3]d then split_part(to_jsonb(t) ->> 'pad', ' ', 1) else '' end,
			coalesce((extract(epoch from pg_xact_commit_timestamp(t.xmin)) * 1000000)::bigint, 0),
			concat_ws('@', to_jsonb(t) ->> 'parent', to_jsonb(t) ->> 'parent_born')
		from %[2]s t order by (%[1]s) collate "C"`, t.Key, t.Name, kept, t.Number))
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (history.Row, error) {
		var x history.Row
		err := row.Scan(&x.Key, &x.Value, &x.Number, &x.Transaction, &x.Wide, &x.At, &x.Parent)
		return x, err
	})
}

func (r Reader) sums(ctx context.Context, conn *pgx.Conn, into *history.Server) error {
	table := pgx.Identifier{r.Namespace, "account"}.Sanitize()
	rows := session.Query(ctx, conn, `select node, sum(balance)::text from `+table+` group by 1`)
	into.Sums = map[string]string{}
	var node, sum string
	_, err := pgx.ForEachRow(rows, []any{&node, &sum}, func() error { into.Sums[node] = sum; return nil })
	return err
}

// The queries for the subscriptions of a node, with what each has applied.
const (
	nativeProgress = `select s.subname::text, s.subenabled, coalesce(o.remote_lsn, '0/0')::text
		from pg_subscription s left join pg_replication_origin_status o on o.external_id = 'pg_' || s.oid
		where s.subdbid = (select oid from pg_database where datname = current_database()) order by 1`
	// Spock's commits have the provider's id as their origin. After a crash PostgreSQL
	// has the progress only under that id, until the apply worker commits again.
	spockProgress = `select s.sub_name::text, s.sub_enabled, coalesce(max(o.remote_lsn), '0/0')::text
		from spock.subscription s left join pg_replication_origin_status o
			on o.external_id = s.sub_slot_name::text or o.external_id is null and o.local_id = s.sub_origin
		group by 1, 2 order by 1`
)

// progress also reads disabled subscriptions. An origin through which nothing was
// replayed has no progress: that is 0/0.
func (r Reader) progress(ctx context.Context, conn *pgx.Conn, into *history.Server) error {
	by, err := column(ctx, conn, `select 'spock' where to_regclass('spock.subscription') is not null`)
	if err != nil {
		return err
	}
	sql := nativeProgress
	if len(by) > 0 {
		sql = spockProgress
	}
	rows := session.Query(ctx, conn, sql)
	var name, lsn string
	var enabled bool
	_, err = pgx.ForEachRow(rows, []any{&name, &enabled, &lsn}, func() (err error) {
		provider := r.Provider(into.Node, name)
		if provider == "" {
			return nil
		}
		if !enabled {
			into.Left.Disabled = append(into.Left.Disabled, provider)
		}
		into.Progress[provider], err = topology.ParseLSN(lsn)
		return err
	})
	return err
}

// slots reads Healer's slots that are not the recovery slot of a configured peer.
func (r Reader) slots(ctx context.Context, conn *pgx.Conn, into *history.Server) error {
	database := conn.Config().Database
	kept := []string{topology.HistorySlotName(database, into.Node)}
	for _, n := range r.Nodes {
		kept = append(kept, topology.RecoverySlotName(database, into.Node, n), topology.SeedSlotName(database, into.Node, n),
			topology.MeshSlotName(database, into.Node, n))
	}
	// A temporary slot goes with its session: agents that compare rows read the log from one.
	all, err := column(ctx, conn, `select slot_name::text from pg_replication_slots
		where not temporary and (starts_with(slot_name, 'healer') or slot_name like 'spock\_%\_recovery\_%') order by 1`)
	for _, name := range all {
		if !slices.Contains(kept, name) {
			into.Left.Slots = append(into.Left.Slots, name)
		}
	}
	return err
}

func (r Reader) marks(ctx context.Context, conn *pgx.Conn, into *history.Server) error {
	database := conn.Config().Database
	settings := []string{term.ReadOnlyMark(database), term.ClosedMark(database), term.QuorumMark(database)}
	all, err := column(ctx, conn, `select roname::text from pg_replication_origin where starts_with(roname, 'healer:') order by 1`)
	stored := map[string]bool{}
	all = slices.DeleteFunc(all, func(name string) bool { // it may have the store of its present receiver for each writer
		store, is := term.ParseStore(database, name)
		first := is && !stored[store.Provider]
		stored[store.Provider] = true
		return first
	})
	for _, name := range all {
		if node, _, ok := mark.ParseHistory(database, name); ok && node == into.Node {
			continue
		}
		if f, ok := mark.ParseFence(database, name); ok {
			into.Left.Fences = append(into.Left.Fences, f.Fence.Origin)
		} else if _, _, equal := mark.ParseEqual(database, name); !equal && !strings.HasPrefix(name, mark.ProvensOf(database)) &&
			!strings.HasPrefix(name, mark.Repair("")) && !strings.HasPrefix(name, term.RecordsOf(database)) && !slices.Contains(settings, name) {
			into.Left.Marks = append(into.Left.Marks, name)
		}
	}
	return err
}

// locks reads the locks of recoveries. Those for changing marks end with their
// transactions, and others are not Healer's.
func (r Reader) locks(ctx context.Context, conn *pgx.Conn, into *history.Server) error {
	keys := make([]int64, len(r.Nodes))
	for i, n := range r.Nodes {
		keys[i] = topology.RecoveryLock(n)
	}
	var err error
	into.Left.Locks, err = column(ctx, conn, `select format('of the recovery of %s, held by %s', k.node, l.pid) from pg_locks l
		join unnest($1::text[], $2::bigint[]) k(node, key) on (l.classid::bigint << 32) | l.objid::bigint = k.key
		where l.locktype = 'advisory' and l.granted and l.objsubid = 1
		and l.database = (select oid from pg_database where datname = current_database()) order by 1`, r.Nodes, keys)
	if err != nil {
		return err
	}
	into.Left.Prepared, err = column(ctx, conn, `select gid from pg_prepared_xacts where database = current_database() order by 1`)
	return err
}

func column(ctx context.Context, conn *pgx.Conn, sql string, args ...any) ([]string, error) {
	return pgx.CollectRows(session.Query(ctx, conn, sql, args...), pgx.RowTo[string])
}
