package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/data/carry/apply"
	"healer/internal/data/carry/replay"
	"healer/internal/data/repair/gate"
	"healer/internal/data/server/wal"
	"healer/internal/installed"
	"healer/internal/lab/localpg"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// cluster has three servers: the lost node, which keeps running here so that the
// laggard's own apply worker can read from it, the source and the laggard. There is no
// other subscription, so that nothing else runs while a replay is timed.
type cluster struct {
	lost, source, laggard *localpg.Server
	tables                []topology.TableName
	// floor and watermark are the gap's limits, until is the source's WAL position after
	// it.
	floor, watermark, until topology.LSN
	sourceOrigin, origin    string
	made                    int
	// cpu is the processor time of the last replay.
	cpu figures.Usage
}

const (
	subscription = "from_lost"
	publication  = "bench"
	// gapStart and recovery are slots at the beginning of the gap, on the lost
	// node and on the source; each replay reads a copy.
	gapStart = "gap_start"
	recovery = "recovery"
)

func newCluster(ctx context.Context, w workload, scale float64) (_ *cluster, err error) {
	c := &cluster{}
	create, names := w.tables()
	for _, name := range append(names, "begun") {
		c.tables = append(c.tables, topology.TableName{Schema: "public", Name: name})
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.close())
		}
	}()
	for _, s := range []struct {
		into **localpg.Server
		name string
	}{{&c.lost, "lost"}, {&c.source, "source"}, {&c.laggard, "laggard"}} {
		// Durable, as in production, and with enough memory; no vacuum or checkpoint
		// during a measurement.
		*s.into, err = localpg.StartServer(ctx, localpg.ServerOptions{
			Name: s.name, Database: "app", Durable: true,
			Conf: map[string]string{
				"shared_buffers": "256MB", "max_wal_size": "8GB", "checkpoint_timeout": "1h",
				"autovacuum": "off", "wal_sender_timeout": "60s", "wal_receiver_timeout": "60s",
				"wal_writer_delay": "200ms",
			},
		})
		if err != nil {
			return nil, err
		}
		if err := exec(ctx, *s.into, create+`; create table begun (id int primary key)`); err != nil {
			return nil, err
		}
	}
	return c, c.prepare(ctx, w, scale)
}

func (c *cluster) close() error {
	var errs []error
	for _, s := range []*localpg.Server{c.lost, c.source, c.laggard} {
		if s != nil {
			errs = append(errs, s.Close())
		}
	}
	return errors.Join(errs...)
}

// prepare makes the gap: the source has it, the laggard has not.
func (c *cluster) prepare(ctx context.Context, w workload, scale float64) error {
	if err := exec(ctx, c.lost, "create publication "+publication+" for all tables"); err != nil {
		return err
	}
	if err := exec(ctx, c.source, "create publication "+publication+" for all tables"); err != nil {
		return err
	}
	for _, s := range []*localpg.Server{c.source, c.laggard} {
		slot := "to_" + s.Name()
		if err := exec(ctx, c.lost, "select pg_create_logical_replication_slot('"+slot+"', 'pgoutput')"); err != nil {
			return err
		}
		// All settings are PostgreSQL's defaults, synchronous_commit = off among them.
		if err := exec(ctx, s, fmt.Sprintf(`create subscription %s connection '%s' publication %s
			with (origin = none, copy_data = false, create_slot = false, slot_name = '%s')`,
			subscription, c.lost.DSN(), publication, slot)); err != nil {
			return err
		}
	}
	if w.seed != nil {
		const seed = `insert into t select i, i, 'seed ' || i from generate_series(1, %d) i`
		if err := exec(ctx, c.lost, fmt.Sprintf(seed, w.seed(w.scaled(scale)))); err != nil {
			return err
		}
	}
	if err := c.mark(ctx); err != nil {
		return err
	}
	// With the file of healer init, these triggers fire for an apply worker and for a replay alike.
	triggers := installed.Script("postgres") + `; select healer_ddl.set_order_triggers(oid, true)
		from pg_class where relname ~ '^t[0-9]*$'`
	if err := exec(ctx, c.laggard, triggers); err != nil {
		return err
	}
	// Making the gap is not measured.
	if err := exec(ctx, c.lost, `alter database app set synchronous_commit = off`); err != nil {
		return err
	}
	if err := exec(ctx, c.lost, w.gap(w.scaled(scale))); err != nil {
		return err
	}
	return c.fence(ctx)
}

// mark notes where the gap begins.
func (c *cluster) mark(ctx context.Context) (err error) {
	// So that there is progress even without a seed.
	if err := exec(ctx, c.lost, `insert into begun values (1)`); err != nil {
		return err
	}
	for _, s := range []*localpg.Server{c.source, c.laggard} {
		if err := awaitTrue(ctx, s, `select exists (select from begun)`); err != nil {
			return err
		}
	}
	if err := c.disable(ctx, c.laggard); err != nil {
		return err
	}
	c.origin, err = originOf(ctx, c.laggard)
	if err != nil {
		return err
	}
	c.sourceOrigin, err = originOf(ctx, c.source)
	if err != nil {
		return err
	}
	c.floor, err = progress(ctx, c.laggard, c.origin, false)
	if err != nil {
		return err
	}
	if err := exec(ctx, c.laggard, `create table seed as select * from t`); err != nil {
		return err
	}
	if err := exec(ctx, c.lost, `select pg_create_logical_replication_slot('`+gapStart+`', 'pgoutput')`); err != nil {
		return err
	}
	return exec(ctx, c.source, `select pg_create_logical_replication_slot('`+recovery+`', 'pgoutput')`)
}

// fence waits until the source has the gap and ends its subscription.
func (c *cluster) fence(ctx context.Context) error {
	if err := exec(ctx, c.lost, `set synchronous_commit = on; insert into begun values (2)`); err != nil {
		return err
	}
	if err := awaitTrue(ctx, c.source, `select exists (select from begun where id = 2)`); err != nil {
		return err
	}
	if err := c.disable(ctx, c.source); err != nil {
		return err
	}
	var err error
	c.watermark, err = progress(ctx, c.source, c.sourceOrigin, true)
	if err != nil {
		return err
	}
	if err := exec(ctx, c.source, `set synchronous_commit = on; select pg_logical_emit_message(true, 'bench', 'flush')`); err != nil {
		return err
	}
	text, err := localpg.Value[string](ctx, c.source, `select pg_current_wal_flush_lsn()::text`)
	if err != nil {
		return err
	}
	c.until, err = topology.ParseLSN(text)
	return err
}

func (c *cluster) disable(ctx context.Context, s *localpg.Server) error {
	if err := exec(ctx, s, `alter subscription `+subscription+` disable`); err != nil {
		return err
	}
	return awaitTrue(ctx, s, `select not exists (select from pg_stat_subscription where pid is not null)`)
}

// reset returns the laggard to the beginning of the gap: its rows, as the lost node wrote
// them, and its progress.
func (c *cluster) reset(ctx context.Context) error {
	sql := fmt.Sprintf(`
		select pg_replication_origin_session_setup('%[1]s');
		begin;
		truncate t;
		insert into t select * from seed;
		delete from begun where id > 1;
		select pg_replication_origin_xact_setup('%[2]s', pg_xact_commit_timestamp(xmin)) from begun;
		commit;
		select pg_replication_origin_session_reset();
		select pg_replication_origin_advance('%[1]s', '%[2]s')`, c.origin, c.floor)
	if err := execEach(ctx, c.laggard, sql); err != nil {
		return err
	}
	if err := execEach(ctx, c.laggard, `vacuum analyze t; checkpoint`); err != nil {
		return err
	}
	got, err := progress(ctx, c.laggard, c.origin, false)
	if err == nil && got != c.floor {
		err = fmt.Errorf("progress is %s after the reset, want %s", got, c.floor)
	}
	return err
}

// heal replays the gap with rescue, from opening its connections until the whole gap
// is durable on the laggard.
func (c *cluster) heal(ctx context.Context, spill string) (time.Duration, apply.Report, error) {
	c.made++
	clone := fmt.Sprintf("clone_%d_c", c.made)
	if err := exec(ctx, c.source, `select pg_copy_logical_replication_slot('`+recovery+`', '`+clone+`', false, 'pgoutput')`); err != nil {
		return 0, apply.Report{}, err
	}
	begin := time.Now()
	report, err := c.replay(ctx, clone, spill)
	took := time.Since(begin)
	return took, report, errors.Join(err, dropSlot(ctx, c.source, clone))
}

func (c *cluster) replay(ctx context.Context, clone, spill string) (report apply.Report, err error) {
	conn, err := pgconn.Connect(ctx, c.laggard.DSN())
	if err != nil {
		return report, err
	}
	session, err := apply.NewSession(ctx, conn, apply.Target{
		Gate: gate.Unchecked(),
		Node: "laggard", Origin: "lost", OriginName: c.origin, Authors: map[string]string{c.origin: "lost"},
	})
	if err != nil {
		return report, err
	}
	defer func() { err = errors.Join(err, session.Close(ctx)) }()
	repl, err := pgconn.Connect(ctx, c.source.DSN()+" replication=database")
	if err != nil {
		return report, err
	}
	stream, err := wal.OpenStream(ctx, repl, wal.StreamOptions{
		Node: "source", Slot: clone, Publications: []string{publication}, Until: c.until,
	})
	if err != nil {
		return report, errors.Join(err, repl.Close(ctx))
	}
	defer func() { err = errors.Join(err, stream.Close(ctx)) }()
	books, err := pgconn.Connect(ctx, c.source.DSN())
	if err != nil {
		return report, err
	}
	defer func() { err = errors.Join(err, books.Close(ctx)) }()
	before := ownCPU()
	defer func() {
		source := bench.CPU(int(repl.PID())) + bench.CPU(int(books.PID()))
		c.cpu = figures.Usage{Source: source, Agent: ownCPU() - before, Laggard: bench.CPU(int(conn.PID()))}
	}()
	report, touched, err := replay.Replay(ctx, session, stream, replay.Gap{
		Origin: "lost", Source: "source", SourceOrigin: c.sourceOrigin, Floor: c.floor, Watermark: c.watermark,
		Tables:  c.tables,
		Books:   &replay.Books{Conn: books, Received: c.tables, Publications: []string{publication}},
		Authors: map[string]string{c.sourceOrigin: "lost"},
		Spill:   keyset.Spill{Dir: spill},
	})
	return report, errors.Join(err, touched.Close())
}

// resume replays the gap with the laggard's own apply worker, from enabling its
// subscription until the whole gap is durable.
func (c *cluster) resume(ctx context.Context) (time.Duration, error) {
	c.made++
	slot := fmt.Sprintf("native_%d_c", c.made)
	if err := exec(ctx, c.lost, `select pg_copy_logical_replication_slot('`+gapStart+`', '`+slot+`')`); err != nil {
		return 0, err
	}
	if err := exec(ctx, c.laggard, `alter subscription `+subscription+` set (slot_name = '`+slot+`')`); err != nil {
		return 0, err
	}
	conn, err := c.laggard.Connect(ctx)
	if err != nil {
		return 0, err
	}
	defer func() { _ = conn.Close(ctx) }()
	begin := time.Now()
	if _, err := conn.Exec(ctx, `alter subscription `+subscription+` enable`); err != nil {
		return 0, err
	}
	for _, flushed := range []bool{false, true} {
		if err := await(ctx, func() (done bool, err error) {
			err = conn.QueryRow(ctx, `select pg_replication_origin_progress($1, $2) >= $3::text::pg_lsn`,
				c.origin, flushed, c.watermark.String()).Scan(&done)
			return done, err
		}); err != nil {
			return 0, err
		}
	}
	took := time.Since(begin)
	c.cpu, err = c.nativeCPU(ctx, slot)
	if err != nil {
		return 0, err
	}
	if err := c.disable(ctx, c.laggard); err != nil {
		return 0, err
	}
	return took, dropSlot(ctx, c.lost, slot)
}

// alone runs SQL on the laggard in a session like that of a replay, and returns the processor time that it took.
func (c *cluster) alone(ctx context.Context, sql string) (float64, error) {
	if err := c.reset(ctx); err != nil {
		return 0, err
	}
	conn, err := pgconn.Connect(ctx, c.laggard.DSN())
	if err != nil {
		return 0, err
	}
	session, err := apply.NewSession(ctx, conn, apply.Target{Node: "laggard", Origin: "lost", OriginName: c.origin})
	if err != nil {
		return 0, err
	}
	err = conn.Exec(ctx, sql).Close()
	return bench.CPU(int(conn.PID())), errors.Join(err, session.Close(ctx))
}

// check compares the laggard with the source, including the commit timestamps of the rows that the gap wrote.
func (c *cluster) check(ctx context.Context) error {
	const digest = `select count(*) || ' ' || coalesce(sum(hashtextextended(t::text ||
		case when v = id and note like 'seed%' then '' else pg_xact_commit_timestamp(xmin)::text end, 0)), 0) from t`
	want, err := localpg.Value[string](ctx, c.source, digest)
	if err != nil {
		return err
	}
	got, err := localpg.Value[string](ctx, c.laggard, digest)
	if err == nil && got != want {
		err = fmt.Errorf("the laggard has %s, the source %s", got, want)
	}
	return err
}

func exec(ctx context.Context, s *localpg.Server, sql string) error {
	_, err := s.Exec(ctx, sql)
	return err
}

// execEach runs statements one by one in one session. They have no semicolon in their constants.
func execEach(ctx context.Context, s *localpg.Server, sql string) error {
	conn, err := s.Connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	for one := range strings.SplitSeq(sql, ";") {
		if _, err := conn.Exec(ctx, one, pgx.QueryExecModeSimpleProtocol); err != nil {
			return fmt.Errorf("%s: %w", one, err)
		}
	}
	return nil
}

func originOf(ctx context.Context, s *localpg.Server) (string, error) {
	return localpg.Value[string](ctx, s, `select 'pg_' || oid from pg_subscription where subname = $1`, subscription)
}

func progress(ctx context.Context, s *localpg.Server, origin string, flush bool) (topology.LSN, error) {
	text, err := localpg.Value[string](ctx, s, `select coalesce(pg_replication_origin_progress($1, $2), '0/0')::text`, origin, flush)
	if err != nil {
		return 0, err
	}
	return topology.ParseLSN(text)
}

// dropSlot tries until the slot's reader has gone.
func dropSlot(ctx context.Context, s *localpg.Server, slot string) error {
	sql := `select pg_drop_replication_slot('` + slot + `')`
	return await(ctx, func() (bool, error) { return exec(ctx, s, sql) == nil, nil })
}

func awaitTrue(ctx context.Context, s *localpg.Server, sql string) error {
	return await(ctx, func() (bool, error) { return localpg.Value[bool](ctx, s, sql) })
}

// await checks every few milliseconds until the condition holds. More checks would take a core from the apply worker.
func await(ctx context.Context, cond func() (bool, error)) error {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		if ok, err := cond(); ok || err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
