package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/lab/localpg"
)

// writeEvery is the client's pace.
const writeEvery = 20 * time.Millisecond

// appRoles begins a schema that belongs to the application.
const appRoles = `create role app login; create role healer login; alter database app owner to app; set role app;`

// The table visit has no key, so a transaction that is applied twice shows there.
const (
	appSchema = appRoles + `
		create table counter (id int primary key, n int not null); insert into counter values (1, 0);
		create table entry (id bigserial primary key, attempt int not null, n int not null);
		create table visit (attempt int); alter table visit replica identity full; reset role`
	writeSQL = `with counted as (update counter set n = n + 1 returning n), visited as (insert into visit values ($1))
		insert into entry (attempt, n) select $1, n from counted returning n`
	// wrongSQL selects what is wrong with a node's rows, given the acknowledged attempts and their counts.
	wrongSQL = `select concat_ws('; ',
		(select count(*) || ' acknowledged writes are missing, the first is ' || min(a)
			from (select * from unnest($1::int[], $2::int[]) except select attempt, n from entry) lost(a, n)),
		(select format('the counter is %s, with %s entries and %s visits', n, e, v)
			from counter, (select count(*) from entry) e(e), (select count(*) from visit) v(v) where n <> e or n <> v))`
	// migrationSQL may be repeated if its outcome is unknown. It always writes, so that its commit waits for the quorum.
	migrationSQL = `do $$ begin
		lock entry; -- before the row of the counter, as a write does
		update counter set n = n;
		if to_regclass('migration_%[1]d') is null then
			create type mood_%[1]d as enum ('good');
			alter table entry add column mood_%[1]d mood_%[1]d default 'good';
			create table migration_%[1]d (id int primary key, mood mood_%[1]d);
			insert into migration_%[1]d values (1, 'good');
		end if; end $$`
	// recordedSQL selects whether a migration's DDL came in one transaction with its row. It does not if agents have derived it
	// from the catalogs.
	recordedSQL = `select pg_xact_commit_timestamp(m.xmin) = pg_xact_commit_timestamp(e.xmin)
		from migration_%[1]d m, pg_enum e where enumtypid = 'mood_%[1]d'::regtype and not exists (select from entry where mood_%[1]d is null)`
)

// client is an application that finds the primary as libpq does, and remembers what was acknowledged.
type client struct {
	ledger

	dsn        string
	migrations int
}

// ledger has what a client saw acknowledged.
type ledger struct {
	mu sync.Mutex
	// attempts are the acknowledged writes, and counts the value that each gave its counter.
	attempts, counts []int
}

func newClient(mesh *localpg.Mesh) *client {
	var hosts, ports []string
	for _, s := range mesh.Nodes() {
		hosts, ports = append(hosts, "127.0.0.1"), append(ports, strconv.Itoa(s.Port()))
	}
	return &client{dsn: fmt.Sprintf("host=%s port=%s dbname=%s user=app sslmode=disable target_session_attrs=read-write",
		strings.Join(hosts, ","), strings.Join(ports, ","), mesh.Database())}
}

// write goes on until ctx ends, or until it sees what a single server would not have done.
func (c *client) write(ctx context.Context) error {
	tick := time.NewTicker(writeEvery)
	defer tick.Stop()
	var conn *pgx.Conn
	for attempt, last := 1, 0; ctx.Err() == nil; attempt++ {
		<-tick.C
		if conn == nil {
			conn, _ = pgx.Connect(ctx, c.dsn) // it fails while there is no primary
			continue
		}
		var n int
		err := conn.QueryRow(ctx, writeSQL, attempt).Scan(&n)
		switch {
		case err != nil && !interrupted(err):
			return errors.Join(fmt.Errorf("write %d: %w", attempt, err), conn.Close(ctx))
		case err != nil:
			_ = conn.Close(ctx)
			conn = nil
		case n <= last:
			return errors.Join(fmt.Errorf("write %d set the counter to %d, although %d had been acknowledged", attempt, n, last), conn.Close(ctx))
		default:
			last = n
			c.note(attempt, n)
		}
	}
	if conn != nil {
		_ = conn.Close(ctx)
	}
	return nil
}

// interrupted reports whether clients have to expect the error when the role moves: the session has ended, or is read-only.
func interrupted(err error) bool {
	pg, answered := errors.AsType[*pgconn.PgError](err)
	return !answered || strings.HasPrefix(pg.Code, "57P") || pg.Code == "25006"
}

func (l *ledger) note(attempt, count int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.attempts, l.counts = append(l.attempts, attempt), append(l.counts, count)
}

func (l *ledger) acknowledged() (attempts, counts []int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.attempts), slices.Clone(l.counts)
}

// progress returns the condition that some more writes have been acknowledged than by now.
func (l *ledger) progress() func(context.Context) error {
	const more = 5
	before, _ := l.acknowledged()
	return func(context.Context) error {
		if now, _ := l.acknowledged(); len(now) < len(before)+more {
			return errors.New("the client's writes are not acknowledged")
		}
		return nil
	}
}

// migrate runs the next migration on the primary.
func (c *client) migrate(ctx context.Context) error {
	conn, err := pgx.Connect(ctx, c.dsn)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	if _, err := conn.Exec(ctx, fmt.Sprintf(migrationSQL, c.migrations)); err != nil {
		return fmt.Errorf("migration %d: %w", c.migrations, err)
	}
	c.migrations++
	return nil
}

// keptBy returns the condition that a server has each write and migration that has been acknowledged by now, exactly once.
func (c *client) keptBy(s *localpg.Server) func(context.Context) error {
	attempts, counts := c.acknowledged()
	return func(ctx context.Context) error {
		wrong, err := localpg.Value[string](ctx, s, wrongSQL, attempts, counts)
		if err != nil {
			return err
		}
		if wrong != "" {
			return fmt.Errorf("on %s, %s", s.Name(), wrong)
		}
		for i := range c.migrations {
			recorded, err := localpg.Value[bool](ctx, s, fmt.Sprintf(recordedSQL, i))
			if err != nil {
				return fmt.Errorf("%s lacks migration %d: %w", s.Name(), i, err)
			}
			if !recorded {
				return fmt.Errorf("%s did not get migration %d from the event triggers", s.Name(), i)
			}
		}
		return nil
	}
}

// writable reports whether a client would take the server for the primary.
func writable(ctx context.Context, s *localpg.Server) bool {
	conn, err := pgconn.Connect(ctx, s.DSN()+" user=app target_session_attrs=read-write")
	if err == nil {
		_ = conn.Close(ctx)
	}
	return err == nil
}
