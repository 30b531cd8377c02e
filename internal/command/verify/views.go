package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/server/owner"
	"healer/internal/sql/db"
)

// PostgreSQL replicates neither the rows of a materialized view nor its refresh. They are only worth a note, so their cost is
// bounded: by the rows and the time for one view, and by the time after which no further one is begun.
const (
	viewRows     = 1_000_000
	viewTimeout  = 10 * time.Second
	viewsTimeout = 30 * time.Second
)

// viewsSQL lists the materialized views, the smallest first. The planner runs the functions in their indexes and statistics with the
// reader's rights. So one of a role with fewer rights, unless that is among the trusted ones, $1, is read only if it has none, and
// if that role has a replicated table, through which it could do the same.
const viewsSQL = `SELECT coalesce(jsonb_agg(jsonb_build_object('schema', n.nspname, 'name', c.relname, 'sql', format('%I.%I', n.nspname, c.relname),
	'id', jsonb_build_object('c', c.tableoid::bigint, 'o', c.oid::bigint),
	'populated', c.relispopulated, 'safe', c.relowner NOT IN (` + owner.PlainSQL + `)
		OR c.relowner IN (SELECT t.relowner FROM pg_subscription_rel r JOIN pg_class t ON t.oid = r.srrelid)
		AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND num_nonnulls(indexprs, indpred) > 0)
		AND NOT EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = c.oid AND stxexprs IS NOT NULL)) ORDER BY c.relpages, c.oid), '[]')
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind = 'm'`

// viewRowsSQL hashes rows in any order and encoding. A cast of the view's own row type could be a function of its owner.
const viewRowsSQL = `SELECT count(*), sum(('x' || encode(substr(sha256(convert_to(ROW(v.*)::text, 'UTF8')), 1, 8), 'hex'))::bit(64)::bigint)
FROM (SELECT * FROM %s LIMIT %d) v`

// view is a materialized view on one node.
type view struct {
	ID        catalog.ID `json:"id"`
	Schema    string     `json:"schema"`
	Name      string     `json:"name"`
	SQL       string     `json:"sql"`
	Populated bool       `json:"populated"`
	Safe      bool       `json:"safe"`

	node string
	// rows is viewRows+1 if there are more, and hash is empty then. unread is why both are unknown.
	rows         int64
	hash, unread string
}

// viewNotes names the materialized views whose rows differ between the nodes, or were not compared.
func (m *comparison) viewNotes(ctx context.Context) (notes []string) {
	nodes := m.group.Names()
	found := make([][]view, len(nodes))
	err := errors.Join(parallel.Errors(nodes, func(i int, node string) (err error) {
		found[i], err = m.readViews(ctx, node)
		return err
	})...)
	if err != nil && ctx.Err() == nil {
		notes = append(notes, "not all materialized views were compared: "+err.Error())
	}
	byName := map[string][]view{}
	for _, v := range slices.Concat(found...) {
		byName[v.SQL] = append(byName[v.SQL], v)
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		if note := viewNote(byName[name]); note != "" {
			notes = append(notes, note)
		}
	}
	return notes
}

// readViews reads those of a node that are not local on purpose.
func (m *comparison) readViews(ctx context.Context, node string) (all []view, _ error) {
	ctx, cancel := context.WithTimeout(ctx, viewsTimeout+2*viewTimeout)
	defer cancel()
	if err := m.Servers[node].JSON(ctx, &all, viewsSQL, m.Config.Schema.Trust); err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(v view) bool {
		return catalog.Matches(m.Config.Schema.Local, v.Schema) || catalog.Matches(m.Config.Schema.Local, v.Schema+"."+v.Name)
	})
	if len(all) == 0 {
		return nil, nil
	}
	conn, err := m.Servers[node].Session(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	// If the schema cannot be read, as during a refresh, a needless note is better than none on the other views.
	if now, err := catalog.Read(ctx, conn, nil); err == nil {
		tied := now.Without(m.Config.Schema.Local).Tied
		all = slices.DeleteFunc(all, func(v view) bool { return tied[v.ID] })
	}
	if err := db.Configure(ctx, conn, append(db.TextSettings(), db.Set("statement_timeout", strconv.FormatInt(viewTimeout.Milliseconds(), 10)),
		db.Set("lock_timeout", "1s"), db.Set("max_parallel_workers_per_gather", "0"), db.Set("jit", "off"), db.Set("default_transaction_read_only", "on"))); err != nil {
		return nil, err
	}
	deadline := time.Now().Add(viewsTimeout)
	for i := range all {
		all[i].node = node
		all[i].read(ctx, conn, deadline)
	}
	return all, nil
}

func (v *view) read(ctx context.Context, conn *pgconn.PgConn, deadline time.Time) {
	switch {
	case !v.Populated:
	case !v.Safe:
		v.unread = "its owner could get Healer's privileges through it, and is not in schema.trust"
	case time.Now().After(deadline):
		v.unread = "the time limit for comparing materialized views was reached"
	default:
		got, err := db.Query(ctx, conn, fmt.Sprintf(viewRowsSQL, v.SQL, viewRows+1))
		if err == nil {
			err = db.Numbers(got[0][:1], &v.rows)
		}
		if err != nil {
			v.unread = err.Error()
		} else if v.rows <= viewRows {
			v.hash = string(got[0][1])
		}
	}
}

func (v *view) content() string {
	switch {
	case !v.Populated:
		return "not populated"
	case v.unread != "":
		return "populated"
	case v.rows > viewRows:
		return "more than " + count(viewRows, "row", "rows")
	}
	return count(v.rows, "row", "rows")
}

// viewNote says what is amiss with the versions of one view; it is empty if nothing is. That a node lacks it is a difference of the schemas.
func viewNote(on []view) string {
	populated, contents := map[bool]bool{}, map[string]bool{}
	var states []string
	var unread string
	for _, v := range on {
		populated[v.Populated], states = true, append(states, v.node+": "+v.content())
		if v.unread == "" {
			contents[v.content()+v.hash] = true
		} else {
			unread = cmp.Or(unread, "on "+v.node+": "+v.unread)
		}
	}
	switch name := on[0].SQL; {
	case len(populated) > 1 || len(contents) > 1:
		return fmt.Sprintf("materialized view %[1]s has different rows (%[2]s), since no refresh is replicated (view_stale); on every node: REFRESH MATERIALIZED VIEW %[1]s",
			name, strings.Join(states, "; "))
	case len(on) > 1 && (unread != "" || on[0].rows > viewRows):
		return "materialized view " + name + " was not compared: " + cmp.Or(unread, "it has "+on[0].content())
	}
	return ""
}
