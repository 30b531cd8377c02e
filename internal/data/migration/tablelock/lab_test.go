package tablelock_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/data/migration/recorder"
	"healer/internal/data/migration/tablelock"
	"healer/internal/installed"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/grants"
	"healer/topology"
)

const tables = `CREATE ROLE app LOGIN; CREATE ROLE reader LOGIN; CREATE ROLE healer LOGIN IN ROLE app;
	ALTER DATABASE app OWNER TO app; SET ROLE app;
	CREATE TABLE item (id int PRIMARY KEY, price int, sold int);
	INSERT INTO item SELECT i, 5, 0 FROM generate_series(1, 3) i;
	CREATE TABLE other (LIKE item INCLUDING ALL); INSERT INTO other TABLE item; RESET ROLE`

const (
	toCents = `ALTER TABLE item ALTER price TYPE bigint USING price * 100`
	prices  = `SELECT string_agg(DISTINCT price::text, ' ') FROM item`
	// leftOver counts the sessions of locks, and the marks of late rows.
	leftOver = `SELECT (SELECT count(*) FROM pg_stat_activity WHERE application_name ~ '^healer: (gate|lock)')
		+ (SELECT count(*) FROM pg_replication_origin WHERE roname ~ '^healer:schema:')`
	waiters = `SELECT count(*) FROM pg_stat_activity WHERE usename = 'app' AND wait_event = 'relation'`
)

// lab has three writers and the service of n1's agent. Neither Healer nor the application is a superuser.
type lab struct {
	pgtest.Lab
	mesh  journal.Mesh
	stop  func()
	mixed *atomic.Bool
}

func newLab(t *testing.T) lab {
	t.Helper()
	l := lab{mixed: new(atomic.Bool), Lab: pgtest.NewLab(t, localpg.Options{
		Nodes: 3, Links: true, Schema: []string{tables},
		Conf: map[string]string{"logical_decoding_work_mem": "64kB", "max_connections": "60"},
	})}
	l.Everywhere(grants.Script("healer") + installed.Script("healer"))
	l.Eventually("the links are known", func() error {
		l.mesh = journaltest.Observe(l.Lab, "healer", journal.Settings{Record: true, Places: 10}, false)
		if !(topology.Observation{Nodes: l.mesh.Nodes}).ProvidersKnown() {
			return errors.New("one is not")
		}
		return nil
	})
	l.mesh.Ordered = true
	_, err := l.mesh.Connect(l.Context())
	l.Must(err)
	ctx, cancel := context.WithCancel(l.Context())
	var running sync.WaitGroup
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	recorders := recorder.New("n1", l.mesh.Servers, log)
	running.Go(func() { recorders.Run(ctx) })
	service := tablelock.Service{
		Self: "n1", Servers: l.mesh.Servers, Log: log,
		Observation: func() topology.Observation { return topology.Observation{Nodes: l.mesh.Nodes} },
		Serves:      func(string) bool { return true },
		Mixed:       l.mixed.Load,
		Maintenance: func() []string { return nil },
		Woken:       recorders.Wake,
	}
	running.Go(func() { service.Run(ctx) })
	l.stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(l.stop)
	l.becomes(`SELECT count(*) FROM pg_stat_activity WHERE application_name ~ 'awaiting' AND state = 'idle'`, "1")
	return l
}

// becomes waits for a result on some nodes, or on all.
func (l lab) becomes(sql, want string, nodes ...string) {
	l.Helper()
	if nodes == nil {
		nodes = l.Mesh.Names()
	}
	for _, node := range nodes {
		l.Eventually(sql+" on "+node, func() error {
			if got := l.Text(node, "SELECT concat(("+sql+"))"); got != want {
				return fmt.Errorf("got %s, want %s", got, want)
			}
			return nil
		})
	}
}

// client is a session of the application.
type client struct {
	lab
	conn     *pgconn.PgConn
	warnings strings.Builder
}

func (l lab) client(node string) *client {
	l.Helper()
	return l.login(node, "app")
}

func (l lab) login(node, role string) *client {
	l.Helper()
	c := &client{lab: l}
	config, err := pgconn.ParseConfig(l.Mesh.Node(node).DSN() + " user=" + role)
	l.Must(err)
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { c.warnings.WriteString(n.Message + " " + n.Detail) }
	c.conn, err = pgconn.ConnectConfig(l.Context(), config)
	l.Must(err)
	l.Cleanup(func() { _ = c.conn.Conn().Close() })
	return c
}

// try sends each query by itself, and rolls back after an error.
func (c *client) try(queries ...string) error {
	for _, sql := range queries {
		err := c.conn.Exec(c.Context(), sql).Close()
		if pg, is := errors.AsType[*pgconn.PgError](err); is {
			_ = c.conn.Exec(c.Context(), "ROLLBACK").Close()
			return fmt.Errorf("%s: %w %s\n%s", sql, err, pg.Detail, pg.Where)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *client) must(queries ...string) *client {
	c.Helper()
	c.Must(c.try(queries...))
	return c
}

func (c *client) fails(with string, queries ...string) {
	c.Helper()
	if err := c.try(queries...); err == nil || !strings.Contains(err.Error(), with) {
		c.Fatalf("%s: got %v, want %q", queries, err, with)
	}
}

func (c *client) start(queries ...string) <-chan error {
	done := make(chan error, 1)
	go func() { done <- c.try(queries...) }()
	return done
}

// sell is write, and also checks that no apply worker has failed.
func (l lab) sell(tables ...string) (stop func()) {
	stopWriting := l.write(tables...)
	return func() {
		l.Helper()
		stopWriting()
		l.becomes(applyErrors, "0")
	}
}

const applyErrors = "SELECT sum(apply_error_count) FROM pg_stat_subscription_stats"

// write has a client on each node read and then update its own row of each table. The result stops them, and checks
// that none has had an error and that each node has each commit.
func (l lab) write(tables ...string) (stop func()) {
	ctx, cancel := context.WithCancel(l.Context())
	var running sync.WaitGroup
	l.Cleanup(running.Wait)
	sold := make([]int, 3)
	for i, node := range l.Mesh.Names() {
		c := l.client(node)
		queries := []string{"BEGIN"}
		for _, table := range tables {
			queries = append(queries, "SELECT FROM "+table+" LIMIT 1",
				fmt.Sprintf("UPDATE %s SET sold = sold + 1 WHERE id = %d", table, i+1))
		}
		queries = append(queries, "COMMIT", "SELECT pg_sleep(0.01)")
		running.Go(func() {
			for ctx.Err() == nil {
				if err := c.try(queries...); err != nil {
					l.Errorf("the client of %s: %v", node, err)
					return
				}
				sold[i]++
			}
		})
	}
	l.becomes("SELECT min(sold) > 0 FROM "+tables[0], "t")
	return func() {
		l.Helper()
		cancel()
		running.Wait()
		for _, table := range tables {
			l.becomes("SELECT '[' || string_agg(sold::text, ' ' ORDER BY id) || ']' FROM "+table, fmt.Sprint(sold))
		}
		l.becomes(leftOver, "0")
	}
}
