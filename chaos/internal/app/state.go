package app

import (
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"healer/chaos/internal/ledger"
	"healer/chaos/internal/session"
)

// Row is a row as the application knows it: by a key and a value as in Write.
type Row struct {
	Table, Key, Value string
	// Whole has all its columns, which must be the same on every node.
	Whole string
}

// State is what one node has.
type State struct {
	Node string
	Rows []Row
	// Shape has a line for each column, index and constraint.
	Shape []string
}

const shapeSQL = `select format('%s.%s %s %s %s', c.relname, attname, format_type(atttypid, atttypmod), attnotnull, pg_get_expr(adbin, adrelid))
		from pg_class c join pg_attribute on attrelid = c.oid left join pg_attrdef on (adrelid, adnum) = (attrelid, attnum)
		where relnamespace = 'app'::regnamespace and relkind = 'r' and attnum > 0 and not attisdropped
	union all select pg_get_indexdef(indexrelid) || ' ' || indisvalid
		from pg_index join pg_class c on c.oid = indrelid where relnamespace = 'app'::regnamespace
	union all select conname || ' ' || pg_get_constraintdef(oid) from pg_constraint where connamespace = 'app'::regnamespace and contype <> 'n'
	order by 1`

// wrongPrice ends the value of a product whose price is in the other unit.
const wrongPrice = " at a wrong price"

// rowsSQL reads all tables. A child shows the slug of its parent, so one without a parent has a wrong value. So has a product
// whose price is not in the unit of its column.
func rowsSQL(articles string, reviews bool) string {
	sql := `select 'product', id::text, token || wrong, to_jsonb(r)::text from app.product r,
			concat(case when price <> (id + 1) * case pg_typeof(price) when 'bigint'::regtype then 100 else 1 end then '` + wrongPrice + `' end) wrong
			where token || wrong <> ''
		union all select 'setting', name, token, to_jsonb(r)::text from app.setting r
		union all select 'tag', slug, slug, to_jsonb(r)::text from app.tag r
		union all select 'vote', token, coalesce(slug, 'no tag'), to_jsonb(r)::text from app.vote r left join app.tag t on t.id = r.tag
		union all select 'label', post || '/' || coalesce(slug, r.tag::text), coalesce(slug, 'no tag'), to_jsonb(r)::text
			from app.label r left join app.tag t on t.id = r.tag
		union all select 'article', token, coalesce(to_jsonb(r) ->> 'body', to_jsonb(r) ->> 'content', ''), to_jsonb(r)::text from ` + articles + ` r`
	if reviews {
		sql += ` union all select 'review', token, token, to_jsonb(r)::text from app.review r`
	}
	return sql
}

// Read returns what each node has.
func (a *App) Read(ctx context.Context) (all []State, _ error) {
	states, err := ledger.Read(ctx, a.run, a.run.Names(), read)
	for _, node := range slices.Sorted(maps.Keys(states)) {
		all = append(all, State{node, states[node].Rows, states[node].Shape})
	}
	return all, err
}

func read(ctx context.Context, conn *pgx.Conn) (s State, err error) {
	var articles string
	var reviews bool
	err = conn.QueryRow(ctx, `select (`+articleName+`), to_regclass('app.review') is not null, array(`+shapeSQL+`)`).Scan(&articles, &reviews, &s.Shape)
	if err != nil {
		return s, err
	}
	s.Rows, err = pgx.CollectRows(session.Query(ctx, conn, rowsSQL(articles, reviews)), pgx.RowToStructByPos[Row])
	return s, err
}
