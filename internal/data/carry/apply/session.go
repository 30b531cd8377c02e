package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/repair/gate"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Target describes the node that is written, and how the origin's transactions are applied there.
type Target struct {
	// Node is the name of the target node.
	Node string
	// Origin is the name of the node that first committed the transactions.
	Origin string
	// OriginName is the name of the target's replication origin for that node.
	OriginName string
	// Authors maps the names of the target's replication origins to nodes, to determine which node wrote a row. The
	// target's own writes have no replication origin. An id that appears in commits but belongs to no replication origin is
	// named by topology.WriterName.
	Authors map[string]string
	// Conflicts is the policy that decides between a change from the origin and another node's write to the same row.
	Conflicts conflict.Resolution
	// Gate saves the losing side of each conflict. If it is nil, a conflict is an error, except in sessions opened through
	// package rescue, which then save nothing.
	Gate gate.Gate
	// History is the target's recent WAL, used to distinguish real writes from rows stored by a table rewrite. It may be nil.
	History *evidence.History
	// Settling is set if the caller holds the lock for resolving duplicates. The session then does not take the recovery lock,
	// because a rejoin holds that lock while it waits for the same link.
	Settling bool
	// Far is set if a round trip to the target takes longer than applying a batch of the usual size.
	Far bool
}

// Session holds the exclusive right to apply the origin's transactions on the target. It is one database session: when the
// connection ends, the server releases the advisory lock and the replication origin, and aborts any open transaction.
type Session struct {
	Target Target
	// RecordsAll forces a commit record even for a transaction that changes nothing. Otherwise a later replay, from WAL that
	// starts after that transaction, would consider it missing.
	RecordsAll bool
	conn       *pgconn.PgConn
	progress   topology.LSN
	// originIDs are the ids under which the origin node's transactions are applied: that of its replication origin, and writer
	// ids that have no replication origin. lostOrigins and tieWinners are as in Rule.
	originIDs, lostOrigins, tieWinners []uint32
	// authors maps the ids of all replication origins on the target to nodes.
	authors map[uint32]string
	// tables caches the definitions of the tables used so far. ahead holds prefetched ones.
	tables map[topology.TableName]*schema.Table
	ahead  schema.Ahead[*schema.Table]
}

// NewSession takes the recovery lock and the replication origin for target.Origin in the session of conn, and reads the
// target's progress. The Session takes ownership of the connection; if NewSession fails, it closes it. The error is a Fault of
// class Conflict and code "lock_held" if another session holds the lock or the replication origin, and has the code
// "origin_missing" if the replication origin does not exist.
func NewSession(ctx context.Context, conn *pgconn.PgConn, target Target) (*Session, error) {
	s := &Session{Target: target, conn: conn, tables: map[topology.TableName]*schema.Table{}}
	if err := s.acquire(ctx); err != nil {
		// Closing the connection releases what was acquired so far.
		return nil, errors.Join(err, conn.Close(context.WithoutCancel(ctx)))
	}
	return s, nil
}

// sessionSettings let commits become durable with the flush at the end. If the target crashes before that, it loses the
// progress together with the rows.
func sessionSettings() []db.Setting {
	return append(db.WriterSettings(), db.Set("synchronous_commit", "off"))
}

// acquireSQL sets up the replication origin $1 for the session and selects its progress, or NULL if the
// lock condition is false. The shared lock lets the session past a migration's gates: see healer_ddl.appliers.
// It takes the first key that no client has locked.
const acquireSQL = `SELECT CASE WHEN %s THEN pg_catalog.concat(pg_catalog.pg_replication_origin_session_setup($1),
	coalesce(pg_catalog.pg_replication_origin_session_progress(false), '0/0')) END, pg_catalog.pg_replication_origin_oid($1),
	(SELECT key FROM (SELECT pg_catalog.generate_series(pg_catalog.pg_backend_pid(), 2147483647)) keys(key)
		WHERE pg_catalog.pg_try_advisory_lock_shared(pg_catalog.hashtext($1), key) LIMIT 1)`

// acquire takes the lock and the replication origin, and reads the progress and the list of replication origins.
func (s *Session) acquire(ctx context.Context) (err error) {
	locks := fmt.Sprintf("pg_catalog.pg_try_advisory_lock('%d'::bigint)", topology.RecoveryLock(s.Target.Origin))
	if s.Target.Settling {
		locks = "true"
	}
	got := db.Ask(ctx, s.conn,
		db.Configuring(s.conn, sessionSettings()),
		db.Statement{SQL: fmt.Sprintf(acquireSQL, locks), Params: [][]byte{[]byte(s.Target.OriginName)}},
		db.Statement{SQL: db.OriginsQuery})
	settings, taken, origins := got[0], got[1], got[2]
	switch {
	case settings.Err != nil:
		return s.wrap(fmt.Errorf("cannot set the configuration parameters of Healer's session: %w", settings.Err))
	case taken.Err != nil:
		return s.originFault(taken.Err)
	case taken.Rows[0][0] == nil:
		return lockedByOther(s.Target.Node, s.Target.Origin)
	case origins.Err != nil:
		return s.wrap(origins.Err)
	}
	s.progress, err = topology.ParseLSN(string(taken.Rows[0][0]))
	if err != nil {
		return s.wrap(err)
	}
	return s.classifyOrigins(origins.Rows, taken.Rows[0][1])
}

// KeepOut takes the recovery lock for an origin on a node in shared mode, until the session of conn ends. That prevents
// any Session for the origin from being opened there. If one is already open, KeepOut fails with a Fault of class
// Conflict and code "lock_held".
func KeepOut(ctx context.Context, conn *pgconn.PgConn, node, origin string) error {
	return lock(ctx, conn, "pg_try_advisory_lock_shared", node, origin)
}

// TakeBack takes a node's recovery lock on that node itself, in exclusive mode, until the session of conn ends. A recovery
// never takes the lock there, so it serves to let only one agent at a time bring the node back.
func TakeBack(ctx context.Context, conn *pgconn.PgConn, node string) error {
	return lock(ctx, conn, "pg_try_advisory_lock", node, node)
}

func lock(ctx context.Context, conn *pgconn.PgConn, by, node, origin string) error {
	if _, err := db.Query(ctx, conn, `SELECT pg_catalog.set_config('application_name', $1, false)`, []byte(topology.RejoinSession)); err != nil {
		return fmt.Errorf("%s: cannot take the advisory lock that keeps two recoveries from running at once: %w", node, err)
	}
	got, err := db.Query(ctx, conn, `SELECT pg_catalog.`+by+`($1)`, strconv.AppendInt(nil, topology.RecoveryLock(origin), 10))
	if err != nil {
		return fmt.Errorf("%s: cannot take the advisory lock that keeps two recoveries from running at once: %w", node, err)
	}
	if !db.IsTrue(got[0][0]) {
		return lockedByOther(node, origin)
	}
	return nil
}

func lockedByOther(node, origin string) error {
	return lockHeld(node, errors.New("another session holds the recovery lock, an advisory lock that Healer takes to apply the transactions of "+origin))
}

// Expect announces the tables that Table may be called for, so that they can be prefetched together from a distant target.
func (s *Session) Expect(tables []topology.TableName) {
	if s.Target.Far {
		s.ahead.Expected = tables
	}
}

// Table returns the definition of a table on the target, and caches it.
func (s *Session) Table(ctx context.Context, name topology.TableName) (*schema.Table, error) {
	if s.knows(name) {
		return s.tables[name], nil
	}
	t, err := s.ahead.Read(ctx, name, func(ctx context.Context, names []topology.TableName) ([]*schema.Table, error) {
		return schema.ReadTables(ctx, s.conn, names)
	})
	if err != nil {
		return nil, s.wrap(err)
	}
	s.tables[name] = t
	return t, nil
}

// knows reports whether Table can answer without using the connection.
func (s *Session) knows(name topology.TableName) bool {
	if _, used := s.tables[name]; used {
		return true
	}
	t, read := s.ahead.Has(name)
	if read {
		s.tables[name] = t
	}
	return read
}

// Renamed lists the target's tables that got their name or owner later than since; see schema.Renamed.
func (s *Session) Renamed(ctx context.Context, since int64) ([]topology.TableName, error) {
	names, err := schema.Renamed(ctx, s.conn, since)
	if err != nil {
		return nil, s.wrap(err)
	}
	return names, nil
}

// Read runs a query on the target. No changes may be in flight.
func (s *Session) Read(ctx context.Context, query db.Statement) (db.Rows, error) {
	rows, err := db.Query(ctx, s.conn, query.SQL, query.Params...)
	if err != nil {
		return nil, s.wrap(err)
	}
	return rows, nil
}

// ForgetTables clears the cache of table definitions.
func (s *Session) ForgetTables() {
	clear(s.tables)
	s.ahead = schema.Ahead[*schema.Table]{Expected: s.ahead.Expected}
}

// Forget deallocates the prepared statements, because the next pass over the gap reuses their names. It also clears the cached
// tables, which may reflect DDL that was rolled back.
func (s *Session) Forget(ctx context.Context) error {
	s.ForgetTables()
	if err := db.Deallocate(ctx, s.conn); err != nil {
		return s.wrap(err)
	}
	return nil
}

// Now returns the time of the target's clock, in microseconds since 2000.
func (s *Session) Now(ctx context.Context) (int64, error) {
	micros, err := db.Now(ctx, s.conn)
	if err != nil {
		return 0, s.wrap(err)
	}
	return micros, nil
}

// Progress returns the commit LSN of the origin's last transaction that the target has applied.
func (s *Session) Progress() topology.LSN { return s.progress }

// Close releases the lock and the replication origin by ending the database session.
func (s *Session) Close(ctx context.Context) error { return s.conn.Close(ctx) }

// originFault explains why the replication origin cannot be set up.
func (s *Session) originFault(err error) error {
	var pg *pgconn.PgError
	switch {
	case errors.As(err, &pg) && pg.Code == "55006": // object_in_use
		return lockHeld(s.Target.Node, err)
	case errors.As(err, &pg) && pg.Code == "42704": // undefined_object
		return codes.New("origin_missing").On(s.Target.Node).
			Remedyf("the subscription to %s was dropped: rebuild the node", s.Target.Origin).
			Wrap(err)
	default:
		return s.wrap(err)
	}
}

func lockHeld(node string, err error) error {
	return codes.New("lock_held").On(node).Conflict().
		Remedy("that session continues the work; check again with healer status").
		Wrap(err)
}

func progressSQL(flush bool) string {
	return "SELECT coalesce(pg_catalog.pg_replication_origin_session_progress(" + strconv.FormatBool(flush) + "), '0/0')"
}

func (s *Session) readProgress(ctx context.Context) (topology.LSN, error) {
	got, err := db.Query(ctx, s.conn, progressSQL(false))
	if err != nil {
		return 0, s.wrap(err)
	}
	return topology.ParseLSN(string(got[0][0]))
}

// classifyOrigins sorts the target's replication origins into originIDs, lostOrigins and tieWinners. own is the id of the
// session's replication origin.
func (s *Session) classifyOrigins(origins db.Rows, own []byte) error {
	authors, err := db.ParseAuthors(origins, s.Target.Node, s.Target.Authors)
	if err != nil {
		return s.wrap(err)
	}
	id, err := strconv.ParseUint(string(own), 10, 32)
	if err != nil {
		return s.wrap(err)
	}
	authors[uint32(id)] = s.Target.Origin
	s.authors, s.originIDs = authors, []uint32{uint32(id)}
	for writer, node := range db.Writers(s.Target.Authors) {
		if node == s.Target.Origin {
			s.originIDs = append(s.originIDs, writer)
		}
	}
	for id, node := range authors {
		switch {
		case node == s.Target.Origin:
			s.lostOrigins = append(s.lostOrigins, id)
		case node > s.Target.Origin:
			s.tieWinners = append(s.tieWinners, id)
		}
	}
	slices.Sort(s.lostOrigins)
	slices.Sort(s.tieWinners)
	return nil
}

// Reach moves the target's progress to the end of the gap, and makes everything applied so far durable. It commits an empty
// transaction, as an apply worker would. That transaction needs an id in order to write a commit record, which carries the origin
// LSN. Its synchronous commit flushes all earlier WAL.
func (s *Session) Reach(ctx context.Context, watermark topology.LSN) error {
	return s.reach(ctx, watermark, reachedTime(max(watermark, s.progress)))
}

// Stand is Reach for a target that received the origin's rows instead of its transactions. The empty transaction gets the
// commit timestamp of the last of these transactions and so represents it: a later search for the origin's last applied
// transaction finds this one.
func (s *Session) Stand(ctx context.Context, watermark topology.LSN, last time.Time) error {
	if last.IsZero() {
		return s.Reach(ctx, watermark)
	}
	return s.reach(ctx, watermark, keyset.Micros(last))
}

func (s *Session) reach(ctx context.Context, watermark topology.LSN, micros int64) error {
	to := max(watermark, s.progress)
	sql := fmt.Sprintf(`BEGIN;
SET LOCAL synchronous_commit = local;
SELECT pg_catalog.pg_replication_origin_xact_setup('%s', '%s');
SELECT pg_catalog.pg_current_xact_id();
COMMIT;
%s`, to, db.Timestamp(micros), progressSQL(true))
	results, err := s.conn.Exec(ctx, sql).ReadAll()
	if err != nil {
		return s.wrap(fmt.Errorf("cannot advance the replication origin to %s: %w", to, err))
	}
	got, err := topology.ParseLSN(string(results[len(results)-1].Rows[0][0]))
	if err != nil {
		return err
	}
	if got < watermark {
		return codes.New("progress_short").On(s.Target.Node).
			Errorf("the replay ended early, so this node may lack transactions of %s: "+
				"it has applied them only up to LSN %s, and should have reached %s", s.Target.Origin, got, watermark)
	}
	s.progress = got
	return nil
}

// restoreProgress moves the replication origin back after a transaction aborted with its origin LSN already set, because
// PostgreSQL advances it even then. The right value is s.progress, the last commit that the server has confirmed.
func (s *Session) restoreProgress(ctx context.Context) error {
	got, err := s.readProgress(ctx)
	if err != nil || got == s.progress {
		return err
	}
	// The advisory lock keeps other sessions from taking the replication origin in between.
	sql := fmt.Sprintf(`SELECT pg_catalog.pg_replication_origin_session_reset();
SELECT pg_catalog.pg_replication_origin_advance(%s, '%s');
SELECT pg_catalog.pg_replication_origin_session_setup(%s)`,
		db.QuoteLiteral(s.Target.OriginName), s.progress, db.QuoteLiteral(s.Target.OriginName))
	if err := s.conn.Exec(ctx, sql).Close(); err != nil {
		return s.wrap(fmt.Errorf("cannot set replication origin %s back to LSN %s after a rollback; when the recovery runs again, it checks what was committed: %w", s.Target.OriginName, s.progress, err))
	}
	return nil
}

// Rewind moves the target's progress back, so that an aborted transaction is applied again.
func (s *Session) Rewind(ctx context.Context, to topology.LSN) error {
	s.progress = to
	return s.restoreProgress(ctx)
}

// Leave rolls back any open transaction and releases the replication origin for an apply worker. Unlike Close, it
// waits until that is done.
func (s *Session) Leave(ctx context.Context) error {
	sql := "SELECT pg_catalog.pg_replication_origin_session_reset()"
	if s.conn.TxStatus() != 'I' {
		sql = "ROLLBACK; " + sql
	}
	if err := s.conn.Exec(ctx, sql).Close(); err != nil {
		return s.wrap(err)
	}
	return nil
}

func (s *Session) wrap(err error) error {
	return fmt.Errorf("cannot apply transactions of %s on %s: %w", s.Target.Origin, s.Target.Node, err)
}
