package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/keyset"
	"healer/internal/data/repair/gate"
	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
	"healer/topology"
)

// Target is the laggard, and how F's transactions are applied there.
type Target struct {
	// Node is T.
	Node string
	// Origin is F.
	Origin string
	// OriginName is the name of T's replication origin for F.
	OriginName string
	// Authors maps the names of T's replication origins to nodes, to tell who wrote a row
	// of T. T's own writes have no origin. An id that is in commits but belongs to no
	// origin is named by topology.WriterName.
	Authors map[string]string
	// Conflicts decides between a change of F and another node's write of the same row.
	Conflicts conflict.Resolution
	// Gate saves the losing side of each conflict. Without one a conflict is an error, except through package
	// rescue: that saves nothing then.
	Gate gate.Gate
	// History is T's log, which tells its writes from what a table rewrite has stored. It may be nil.
	History *evidence.History
	// Settling is set if the caller holds the lock of a settlement of duplicates. Then the session does without
	// the recovery lock, which a rejoin holds while it waits for that very link.
	Settling bool
	// Far is set if a round trip to T takes longer than the work on a batch of the usual size.
	Far bool
}

// Session is the right to apply F's transactions on T. It is one database session: when
// its connection ends, the server releases the lock and the origin, and aborts the open
// transaction.
type Session struct {
	Target Target
	// RecordsAll gives a commit record also to a transaction that changes nothing. A later replay from a log that
	// begins after it would otherwise take it for missing.
	RecordsAll bool
	conn       *pgconn.PgConn
	progress   topology.LSN
	// originIDs are the ids under which F's transactions are applied on T: that of T's
	// origin for F, and ids without an origin. LostOrigins are all of T's origins whose
	// writes are F's. TieWinners are the origins of nodes that win against F when commit
	// timestamps are equal.
	originIDs, lostOrigins, tieWinners []uint32
	// authors maps the ids of all of T's origins to nodes.
	authors map[uint32]string
	// tables are those that were used, ahead others that were read with them.
	tables map[topology.TableName]*schema.Table
	ahead  schema.Ahead[*schema.Table]
}

// NewSession takes the recovery lock of the origin and the origin itself in the session
// of conn, and reads T's progress. From then on the connection belongs to the session; if
// NewSession fails, it closes the connection. The error is a Fault of class Conflict and
// code "lock_held" when another session has the lock or the origin, and "origin_missing"
// when T has no such origin.
func NewSession(ctx context.Context, conn *pgconn.PgConn, target Target) (*Session, error) {
	s := &Session{Target: target, conn: conn, tables: map[topology.TableName]*schema.Table{}}
	if err := s.acquire(ctx); err != nil {
		// Closing the connection releases what was acquired so far.
		return nil, errors.Join(err, conn.Close(context.WithoutCancel(ctx)))
	}
	return s, nil
}

// acquireSQL takes the origin $1 and selects its progress. It selects NULL if the condition does not hold.
const acquireSQL = `SELECT CASE WHEN %s THEN pg_catalog.concat(pg_catalog.pg_replication_origin_session_setup($1),
	coalesce(pg_catalog.pg_replication_origin_session_progress(false), '0/0')) END, pg_catalog.pg_replication_origin_oid($1)`

// acquire takes the lock and the origin, and reads T's origins and progress.
func (s *Session) acquire(ctx context.Context) (err error) {
	locks := fmt.Sprintf("pg_catalog.pg_try_advisory_lock('%d'::bigint)", topology.RecoveryLock(s.Target.Origin))
	if s.Target.Settling {
		locks = "true"
	}
	got := db.Ask(ctx, s.conn,
		// Durability comes with the flush at the end; until then a crash of T loses the
		// progress together with the rows.
		db.Configuring(s.conn, append(db.WriterSettings(), db.Set("synchronous_commit", "off"))),
		db.Statement{SQL: fmt.Sprintf(acquireSQL, locks), Params: [][]byte{[]byte(s.Target.OriginName)}},
		db.Statement{SQL: db.OriginsQuery})
	settings, taken, origins := got[0], got[1], got[2]
	switch {
	case settings.Err != nil:
		return s.wrap(fmt.Errorf("session settings: %w", settings.Err))
	case taken.Err != nil:
		return s.originFault(taken.Err)
	case taken.Rows[0][0] == nil:
		return lockedByOther(s.Target.Node, s.Target.Origin)
	case origins.Err != nil:
		return s.wrap(origins.Err)
	}
	if s.progress, err = topology.ParseLSN(string(taken.Rows[0][0])); err != nil {
		return s.wrap(err)
	}
	return s.classifyOrigins(origins.Rows, taken.Rows[0][1])
}

// KeepOut takes the recovery lock of an origin on a node in shared mode, until the
// session of conn ends. Meanwhile no Session can be opened there; while a Session is
// open, KeepOut fails with a Fault of class Conflict and code "lock_held".
func KeepOut(ctx context.Context, conn *pgconn.PgConn, node, origin string) error {
	if _, err := db.Query(ctx, conn, `SELECT pg_catalog.set_config('application_name', $1, false)`, []byte(topology.RejoinSession)); err != nil {
		return fmt.Errorf("%s: recovery lock: %w", node, err)
	}
	return lock(ctx, conn, "pg_try_advisory_lock_shared", node, origin)
}

// TakeBack takes the node's own recovery lock on the node itself, in exclusive mode,
// until the session of conn ends. No recovery of the node needs the lock there, so it
// ensures that only one agent at a time readmits the node.
func TakeBack(ctx context.Context, conn *pgconn.PgConn, node string) error {
	if _, err := db.Query(ctx, conn, `SELECT pg_catalog.set_config('application_name', $1, false)`, []byte(topology.RejoinSession)); err != nil {
		return fmt.Errorf("%s: recovery lock: %w", node, err)
	}
	return lock(ctx, conn, "pg_try_advisory_lock", node, node)
}

func lock(ctx context.Context, conn *pgconn.PgConn, by, node, origin string) error {
	got, err := db.Query(ctx, conn, `SELECT pg_catalog.`+by+`($1)`, strconv.AppendInt(nil, topology.RecoveryLock(origin), 10))
	if err != nil {
		return fmt.Errorf("%s: recovery lock: %w", node, err)
	}
	if !db.IsTrue(got[0][0]) {
		return lockedByOther(node, origin)
	}
	return nil
}

func lockedByOther(node, origin string) error {
	return lockHeld(node, errors.New("another session holds the recovery lock of "+origin))
}

// Expect names the tables that Table may be asked for.
func (s *Session) Expect(tables []topology.TableName) {
	if s.Target.Far {
		s.ahead.Expected = tables
	}
}

// Table reads a table of T, once.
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

// knows reports that Table need not use the connection.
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

// Renamed is schema.Renamed on T.
func (s *Session) Renamed(ctx context.Context, since int64) ([]topology.TableName, error) {
	names, err := schema.Renamed(ctx, s.conn, since)
	if err != nil {
		return nil, s.wrap(err)
	}
	return names, nil
}

// ForgetTables has Table read them again.
func (s *Session) ForgetTables() {
	clear(s.tables)
	s.ahead = schema.Ahead[*schema.Table]{Expected: s.ahead.Expected}
}

// Forget drops the prepared statements: the next pass over the gap uses the same names. It forgets the tables too, which a
// transaction may have altered that was rolled back.
func (s *Session) Forget(ctx context.Context) error {
	s.ForgetTables()
	if err := db.Deallocate(ctx, s.conn); err != nil {
		return s.wrap(err)
	}
	return nil
}

// Now returns the time of T's clock, in microseconds since 2000.
func (s *Session) Now(ctx context.Context) (int64, error) {
	micros, err := db.Now(ctx, s.conn)
	if err != nil {
		return 0, s.wrap(err)
	}
	return micros, nil
}

// Progress is the last commit LSN of F which T has applied.
func (s *Session) Progress() topology.LSN { return s.progress }

// Close releases the lock and the origin by ending the database session.
func (s *Session) Close(ctx context.Context) error { return s.conn.Close(ctx) }

// originFault explains why the origin cannot be taken.
func (s *Session) originFault(err error) error {
	var pg *pgconn.PgError
	switch {
	case errors.As(err, &pg) && pg.Code == "55006": // object_in_use
		return lockHeld(s.Target.Node, err)
	case errors.As(err, &pg) && pg.Code == "42704": // undefined_object
		return &topology.Fault{
			Class: topology.Permanent, Code: "origin_missing", Node: s.Target.Node, Err: err,
			Hint: "the subscription to " + s.Target.Origin + " was dropped: rebuild the node",
		}
	default:
		return s.wrap(err)
	}
}

func lockHeld(node string, err error) error {
	return &topology.Fault{
		Class: topology.Conflict, Code: "lock_held", Node: node, Err: err,
		Hint: "the other session continues the work; observe again",
	}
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

// classifyOrigins classifies T's origins by how their rows compare with a change of F; own is the id of the one for F.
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

// Reach moves T's progress to the watermark and makes all of it durable, with an empty
// transaction, as the server's own apply worker would. The transaction needs an id to
// write a commit record, because that record carries the origin's position. Its
// synchronous commit flushes everything before it.
func (s *Session) Reach(ctx context.Context, watermark topology.LSN) error {
	return s.reach(ctx, watermark, reachedTime(max(watermark, s.progress)))
}

// Stand is Reach for a T that got F's rows, but not F's transactions. The empty
// transaction has the commit timestamp of the last of them and so represents it: a later
// search for what T has of F finds it there.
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
		return s.wrap(fmt.Errorf("move progress to %s: %w", to, err))
	}
	got, err := topology.ParseLSN(string(results[len(results)-1].Rows[0][0]))
	if err != nil {
		return err
	}
	if got < watermark {
		return &topology.Fault{
			Class: topology.Permanent, Code: "progress_short", Node: s.Target.Node,
			Err: fmt.Errorf("progress of %s is %s after the replay: the watermark is %s",
				s.Target.Origin, got, watermark),
		}
	}
	s.progress = got
	return nil
}

// restoreProgress corrects T's progress after a transaction was aborted whose position
// had already been set: PostgreSQL moves the origin even then. The answers of the server
// show what was committed.
func (s *Session) restoreProgress(ctx context.Context) error {
	got, err := s.readProgress(ctx)
	if err != nil || got == s.progress {
		return err
	}
	// No other session can take the origin in between, because of the lock.
	sql := fmt.Sprintf(`SELECT pg_catalog.pg_replication_origin_session_reset();
SELECT pg_catalog.pg_replication_origin_advance(%s, '%s');
SELECT pg_catalog.pg_replication_origin_session_setup(%s)`,
		db.QuoteLiteral(s.Target.OriginName), s.progress, db.QuoteLiteral(s.Target.OriginName))
	if err := s.conn.Exec(ctx, sql).Close(); err != nil {
		return s.wrap(fmt.Errorf("put progress back to %s: %w", s.progress, err))
	}
	return nil
}

// Rewind puts T's progress back, so that a transaction which was aborted is applied again.
func (s *Session) Rewind(ctx context.Context, to topology.LSN) error {
	s.progress = to
	return s.restoreProgress(ctx)
}

// Leave aborts an open transaction and frees the origin for an apply worker. Close does not wait for that.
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
	return fmt.Errorf("apply session of %s on %s: %w", s.Target.Origin, s.Target.Node, err)
}
