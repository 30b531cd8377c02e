package dropped

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/repairs/saved"
	"healer/internal/data/server/owner"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Restored describes a table, or columns of one, that was restored.
type Restored struct {
	What string `json:"what"`
	// SQL has the statements that recreated it. Saved is the number of saved rows, and Rows the number written back. The other
	// rows already existed, already had a value, or have been deleted.
	SQL   []string `json:"sql"`
	Saved int64    `json:"saved"`
	Rows  int64    `json:"rows"`
	// Lacks lists the indexes, constraints and triggers that could not be recreated.
	Lacks []string `json:"lacks,omitempty"`
}

// target is the node on which tables are restored.
type target struct {
	conn   *pgconn.PgConn
	dryRun bool
	// foreseen is, in a dry run, the schema that the node would have by now.
	foreseen *catalog.Snapshot
}

// restoring is the state of restoring one table.
type restoring struct {
	definition
	Restored
	*target
	file *saved.File
	// at is the time of the last complete scan that was saved.
	at time.Time
}

// Restore restores on one node what was saved of these tables before a drop, each table in its own transaction. The other nodes
// receive that like any other migration. Existing values are never changed: if the table or column exists again, Restore only
// adds missing rows or fills in NULLs. With an error, it still returns what was restored.
func Restore(ctx context.Context, conn *pgconn.PgConn, file *saved.File, tables []topology.TableName, dryRun bool) (out []Restored, failed error) {
	if err := db.Configure(ctx, conn, slices.Concat(db.WriterSettings(), ddl.Settings(), []db.Setting{db.Set("lock_timeout", "5s")})); err != nil {
		return nil, err
	}
	var done []*restoring
	target := &target{conn: conn, dryRun: dryRun}
	for _, name := range tables {
		r := &restoring{target: target, file: file}
		err := r.open(name)
		if err == nil && r.What != "" {
			err = r.restoreTable(ctx)
			if err == nil {
				done = append(done, r)
			}
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("restore %s: %w", name, err))
		}
	}
	for _, r := range done { // only now, because foreign keys need the other tables
		failed = errors.Join(failed, r.complete(ctx))
		out = append(out, r.Restored)
	}
	return out, failed
}

// open loads the last saved definition of a table. What stays empty if there is none.
func (r *restoring) open(name topology.TableName) error {
	return r.file.Each(name, func(s gate.Saved) error {
		if !IsDefinition(s) {
			return nil
		}
		r.definition, r.at = definition{table: name}, s.SavedAt
		err := json.Unmarshal(s.Values[0], &r.definition)
		r.What, r.SQL = r.String(), []string{}
		return err
	})
}

// plan returns the changes that create what the node lacks of an excerpt, and the node's schema before those changes.
func (t *target) plan(ctx context.Context, made ddl.Side) (_ []ddl.Change, now *catalog.Snapshot, err error) {
	now = t.foreseen
	if now == nil {
		now, err = catalog.Read(ctx, t.conn, nil)
		if err != nil {
			return nil, nil, err
		}
	}
	if t.dryRun {
		t.foreseen = ddl.Foresee(now, made)
	}
	return ddl.Plan(made, ddl.Side{Was: now, Now: now}), now, nil
}

func (r *restoring) restoreTable(ctx context.Context) (err error) {
	changes, now, err := r.plan(ctx, r.Needed)
	if err != nil {
		return err
	}
	var before, after []ddl.Change
	for _, c := range changes {
		switch {
		case c.Conflict: // it was recreated differently, but may still accept the values
		case c.Problem != "":
			return fmt.Errorf("%s: %s", c, c.Problem)
		case c.Op != ddl.Create && c.From != nil:
		case c.Stage <= ddl.Shape:
			before = append(before, c)
		case !c.Alone:
			after = append(after, c)
		}
	}
	for _, c := range slices.Concat(before, after) {
		r.SQL = append(r.SQL, c.SQL...)
	}
	if r.dryRun {
		return r.each(func(rows []gate.Saved) error { r.Rows += int64(len(rows)); return nil })
	}
	defer func() {
		if err != nil {
			_ = r.conn.Exec(context.WithoutCancel(ctx), "ROLLBACK").Close() // if this fails, the session is gone
		}
	}()
	if err := r.conn.Exec(ctx, "BEGIN").Close(); err != nil {
		return err
	}
	if err := r.make(ctx, before...); err != nil {
		return err
	}
	table, err := owner.ReadTable(ctx, r.conn, &schema.Table{Name: r.table})
	if err != nil {
		return err
	}
	if err := r.load(ctx, table, now); err != nil {
		return err
	}
	// Add identities and advance sequences only after the values are loaded.
	if err := r.make(ctx, append(after, ddl.Change{Owner: table.Role, SQL: table.Writing(r.advancing()...)})...); err != nil {
		return err
	}
	return r.conn.Exec(ctx, "COMMIT").Close()
}

// each calls do with the last saved version of each row, in batches. Without a key, only the rows of the last scan are used.
func (r *restoring) each(do func([]gate.Saved) error) error {
	return r.file.ByRow(r.table, func(versions []gate.Saved) error {
		var rows []gate.Saved
		for _, v := range versions {
			if v.Fate != Fate || IsDefinition(v) || r.Key == nil && !v.SavedAt.Equal(r.at) {
				continue
			}
			if n := len(rows); n > 0 && slices.Equal(rows[n-1].Key, v.Key) {
				rows = rows[:n-1]
			}
			rows = append(rows, v)
		}
		r.Saved += int64(len(rows))
		if len(rows) == 0 {
			return nil
		}
		return do(rows)
	})
}

// complete recreates what an earlier stage of the migration had dropped, as far as the rows allow. A column does not get its NOT
// NULL back, because the application no longer fills it.
func (r *restoring) complete(ctx context.Context) error {
	changes, _, err := r.plan(ctx, r.Rest)
	var failed *catalog.Object
	for _, c := range changes {
		if c.From != nil || c.To == failed {
			continue
		}
		problem := c.Problem
		if problem == "" && !r.dryRun {
			if err := r.make(ctx, c); err != nil {
				problem = err.Error()
			}
		}
		if problem == "" {
			r.SQL = append(r.SQL, c.SQL...)
		} else {
			r.Lacks, failed = append(r.Lacks, c.To.String()+": "+problem), c.To
		}
	}
	return err
}

// load writes the saved rows. They go through a temporary table that has the columns' current types.
func (r *restoring) load(ctx context.Context, table owner.Table, before *catalog.Snapshot) (err error) {
	create := "CREATE TEMPORARY TABLE saved ON COMMIT DROP AS SELECT " + schema.ColumnList(r.Read) + " FROM " + schema.QuoteTable(r.table) + " t WITH NO DATA"
	if _, err := r.as(ctx, table.Role, table.Writing(create)...); err != nil {
		return err
	}
	if err := r.each(func(rows []gate.Saved) error {
		_, err := r.as(ctx, table.Role, "INSERT INTO pg_temp.saved SELECT * FROM unnest("+db.QuoteLiteral(records(rows, r.Read))+"::pg_temp.saved[])")
		return err
	}); err != nil {
		return err
	}
	existed := map[string]bool{}
	for _, o := range before.Objects {
		if o.Table() == r.table {
			existed[o.Key()] = true
		}
	}
	r.Rows, err = r.as(ctx, table.Role, table.Writing("ANALYZE pg_temp.saved", r.writing(existed))...)
	if err != nil {
		return err
	}
	_, err = r.as(ctx, table.Role, table.Writing(slices.Concat(r.advancing(), r.defaulting(existed))...)...)
	return err
}

// records formats the rows as an array literal. It quotes every value, because an empty unquoted field means NULL.
func records(rows []gate.Saved, columns []string) string {
	escape, all := strings.NewReplacer(`"`, `""`, `\`, `\\`), make([]string, len(rows))
	for i, row := range rows {
		fields := make([]string, len(columns))
		for j, value := range row.ValuesOf(columns) {
			if value != nil {
				fields[j] = `"` + escape.Replace(string(value)) + `"`
			}
		}
		all[i] = "(" + strings.Join(fields, ",") + ")"
	}
	return string(db.TextArray(all))
}
