package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// Table is a table to copy.
type Table struct {
	topology.TableName
	// Columns are the columns to copy; nil means all that the source stores.
	Columns []string
	// Filter is a condition on the rows; empty means all.
	Filter string
}

// Options say what to copy.
type Options struct {
	From, To *postgres.Server
	// Snapshot was exported on From; the caller keeps it open.
	Snapshot string
	Tables   []Table
	// Jobs is how many tables are copied at the same time; at least 1.
	Jobs int
	// Done is called for each table that was copied, one call at a time.
	Done func(t Table, rows int64)
	// Moved is called with the number of further rows that were read, by several
	// goroutines at a time; may be nil.
	Moved func(rows int64)
}

// counted counts the rows of a COPY: in text format each ends with a line feed, and has
// no other.
type counted struct {
	io.Writer
	moved func(rows int64)
}

// Write implements io.Writer.
func (c counted) Write(p []byte) (int, error) {
	if n := bytes.Count(p, []byte("\n")); n > 0 && c.moved != nil {
		c.moved(int64(n))
	}
	return c.Writer.Write(p)
}

// Run copies the tables. It calls taken when the snapshot is no longer needed. The rows
// get the oldest possible commit timestamp, so that any other write of a row is later
// than the copy.
func Run(ctx context.Context, o Options, taken func()) (rows int64, err error) {
	jobs := max(1, min(o.Jobs, len(o.Tables)))
	pairs := make([]*pair, jobs)
	defer func() {
		for i, p := range pairs {
			if p != nil {
				err = errors.Join(err, p.close(context.WithoutCancel(ctx), o.To, i))
			}
		}
	}()
	for i := range pairs {
		pairs[i], err = open(ctx, o, i)
		if err != nil {
			return 0, err
		}
	}
	taken()
	var next, total atomic.Int64
	var reporting sync.Mutex
	group, ctx := errgroup.WithContext(ctx)
	for _, p := range pairs {
		group.Go(func() error {
			for {
				i := int(next.Add(1)) - 1
				if i >= len(o.Tables) {
					return nil
				}
				n, err := p.copy(ctx, o.Tables[i], o.Moved)
				if err != nil {
					return fmt.Errorf("copy %s: %w", o.Tables[i].TableName, err)
				}
				total.Add(n)
				reporting.Lock()
				o.Done(o.Tables[i], n)
				reporting.Unlock()
			}
		})
	}
	err = group.Wait()
	return total.Load(), err
}

// pair has a session on each server.
type pair struct {
	from, to *pgconn.PgConn
	name     [2]string
}

// origin returns the name of the origin for a job's rows.
func origin(s *postgres.Server, job int) string {
	return fmt.Sprintf("healer:copy:%s:%d", s.Database(), job)
}

// sameText adds the settings that make the text of all values the same on both servers,
// and that make statements fail if a policy would hide rows.
func sameText(conn *pgconn.PgConn) string {
	return `SET lc_monetary = 'C'; SET row_security = off; SET search_path = ''; SET client_encoding = ` +
		topology.ClientEncoding(conn.ParameterStatus("server_encoding"))
}

// open opens the sessions of a job, and sets the snapshot and the origin.
func open(ctx context.Context, o Options, job int) (_ *pair, err error) {
	p := &pair{name: [2]string{o.From.Name(), o.To.Name()}}
	defer func() {
		if err != nil {
			p.hangup()
		}
	}()
	p.from, err = o.From.Session(ctx)
	if err != nil {
		return nil, err
	}
	p.to, err = o.To.Session(ctx)
	if err != nil {
		return nil, err
	}
	err = run(ctx, p.from, sameText(p.from)+`; BEGIN TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY; SET TRANSACTION SNAPSHOT `+db.QuoteLiteral(o.Snapshot))
	if err != nil {
		return nil, postgres.Wrap(o.From.Name(), err)
	}
	return p, postgres.Wrap(o.To.Name(), writeAs(ctx, p.to, origin(o.To, job)))
}

// writeAs makes a session write like an apply worker, under an origin.
func writeAs(ctx context.Context, conn *pgconn.PgConn, origin string) error {
	name := db.QuoteLiteral(origin)
	return run(ctx, conn, sameText(conn)+`; SET session_replication_role = replica;
		SELECT CASE WHEN pg_replication_origin_oid(`+name+`) IS NULL THEN pg_replication_origin_create(`+name+`) END;
		SELECT pg_replication_origin_session_setup(`+name+`)`)
}

// Empty truncates tables, given by their SQL names, that are to be copied. It does so under the origin of
// the copy, so that neither a trigger nor a reader of the log takes it for an application's change.
func Empty(ctx context.Context, s *postgres.Server, tables []string) (err error) {
	p := &pair{}
	p.to, err = s.Session(ctx)
	if err != nil {
		return err
	}
	err = writeAs(ctx, p.to, origin(s, 0))
	if err == nil {
		err = truncate(ctx, p.to, tables)
	}
	return errors.Join(postgres.Wrap(s.Name(), err), p.close(ctx, s, 0))
}

const withoutTruncateSQL = `SELECT string_agg(rel, ', ') FROM unnest($1::text[]) listed, regexp_replace(listed, '^\s*only\s+|\s*\*\s*$', '', 'i') rel
	WHERE NOT has_table_privilege(rel, 'TRUNCATE')`

// truncate takes the privilege for one transaction where an owner has revoked its own, as it may for an append-only table.
func truncate(ctx context.Context, conn *pgconn.PgConn, tables []string) error {
	got, err := db.Query(ctx, conn, withoutTruncateSQL, db.TextArray(tables))
	if err != nil {
		return err
	}
	sql := "TRUNCATE " + strings.Join(tables, ", ")
	if revoked := got[0][0]; revoked != nil {
		sql = fmt.Sprintf("GRANT TRUNCATE ON %[1]s TO CURRENT_USER; %[2]s; REVOKE TRUNCATE ON %[1]s FROM CURRENT_USER", revoked, sql)
	}
	return run(ctx, conn, "SELECT pg_replication_origin_xact_setup('0/1', now()); "+sql)
}

// close ends a job's sessions and drops its origin.
func (p *pair) close(ctx context.Context, to *postgres.Server, job int) error {
	p.hangup()
	return dropOrigin(ctx, to, origin(to, job))
}

func (p *pair) hangup() {
	for _, c := range []*pgconn.PgConn{p.from, p.to} {
		if c != nil {
			postgres.Hangup(c)
		}
	}
}

// dropLimit limits the wait until a session has released its origin.
const dropLimit = 10 * time.Second

// dropOrigin drops an origin as soon as no session uses it.
func dropOrigin(ctx context.Context, s *postgres.Server, name string) error {
	ctx, cancel := context.WithTimeout(ctx, dropLimit)
	defer cancel()
	for {
		err := s.Exec(ctx, "SELECT pg_replication_origin_drop($1) FROM pg_replication_origin WHERE roname = $1", name)
		if !postgres.Is(err, "55006") {
			return err
		}
		if postgres.Pause(ctx, 20*time.Millisecond) != nil {
			return err
		}
	}
}

// copy copies one table in one transaction.
func (p *pair) copy(ctx context.Context, t Table, moved func(int64)) (int64, error) {
	tables, err := schema.Read(ctx, p.from, []topology.TableName{t.TableName})
	if err == nil && tables[0] == nil {
		err = errors.New("the table to be copied does not exist on this source node: it may have been dropped or renamed meanwhile")
	}
	if err != nil {
		return 0, postgres.Wrap(p.name[0], err)
	}
	source, columns := tables[0], t.Columns
	if columns == nil {
		columns = source.Stored()
	}
	quoted := make([]string, len(columns))
	for i, c := range columns {
		quoted[i] = schema.QuoteIdent(c)
	}
	list, where := strings.Join(quoted, ", "), ""
	if t.Filter != "" {
		where = " WHERE " + t.Filter
	}
	into := source.SQL()
	if list != "" { // a table may have no columns, or only generated ones
		into += " (" + list + ")"
	}
	commit, err := p.begin(ctx, source.SQL())
	if err != nil {
		return 0, postgres.Wrap(p.name[1], err)
	}
	n, err := p.pipe(ctx, "COPY (SELECT "+list+" FROM "+source.Only()+where+") TO STDOUT", "COPY "+into+" FROM STDIN", moved)
	if err != nil {
		return 0, err
	}
	return n, postgres.Wrap(p.name[1], run(ctx, p.to, commit))
}

// notValidSQL has the statements that drop and add again the constraints that the table $1 alone has, and
// that its old rows need not obey. Only the owner may do that: for another role the rows have to obey them.
const notValidSQL = `SELECT string_agg(format('ALTER TABLE %s DROP CONSTRAINT %I;', conrelid::regclass, conname), ''),
		string_agg(format('ALTER TABLE %1$s ADD CONSTRAINT %2$I %3$s; COMMENT ON CONSTRAINT %2$I ON %1$s IS %4$L;',
			conrelid::regclass, conname, pg_get_constraintdef(oid), obj_description(oid, 'pg_constraint')), '')
	FROM pg_constraint WHERE conrelid = $1::regclass AND contype IN ('c', 'n') AND NOT convalidated AND coninhcount = 0
		AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhparent = conrelid)
		AND (SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = conrelid)`

// begin starts the transaction for a table, and returns the SQL that ends it. COPY would check NOT VALID
// constraints, so they are gone in between.
func (p *pair) begin(ctx context.Context, table string) (commit string, err error) {
	res := p.to.ExecParams(ctx, notValidSQL, [][]byte{[]byte(table)}, nil, nil, nil).Read()
	if res.Err != nil {
		return "", res.Err
	}
	drop, add := string(res.Rows[0][0]), string(res.Rows[0][1])
	return add + "COMMIT", run(ctx, p.to, "BEGIN; "+drop+"SELECT pg_replication_origin_xact_setup('0/1', '2000-01-01 00:00:01+00')")
}

// pipe runs both ends of a COPY.
func (p *pair) pipe(ctx context.Context, out, in string, moved func(int64)) (int64, error) {
	r, w := io.Pipe()
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		_, err := p.from.CopyTo(ctx, counted{w, moved}, out)
		_ = w.CloseWithError(err)
		return postgres.Wrap(p.name[0], err)
	})
	var rows int64
	group.Go(func() error {
		tag, err := p.to.CopyFrom(ctx, r, in)
		_ = r.CloseWithError(err)
		rows = tag.RowsAffected()
		return postgres.Wrap(p.name[1], err)
	})
	err := group.Wait()
	return rows, err
}

func run(ctx context.Context, conn *pgconn.PgConn, sql string) error {
	return conn.Exec(ctx, sql).Close()
}
