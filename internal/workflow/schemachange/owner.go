package schemachange

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/server/owner"
	"healer/internal/sql/db"
	"healer/postgres"
	"healer/topology"
)

const (
	// lockWait is how long a statement waits for a lock, and so how long clients queue behind it.
	lockWait = 250 * time.Millisecond
	// lockTries is how many times a transaction is tried before the plan fails.
	lockTries = 30
)

// session opens a session for running DDL on a node. Like an apply worker, it fires neither triggers nor event triggers, because
// their effects on the origin are replicated anyway.
func (r *Run) session(ctx context.Context, node string) (*pgconn.PgConn, error) {
	return r.open(ctx, node, append(ddl.Settings(), db.Set("session_replication_role", "replica")))
}

func (r *Run) open(ctx context.Context, node string, settings []db.Setting) (*pgconn.PgConn, error) {
	conn, err := r.nodes.Session(ctx, node)
	if err != nil {
		return nil, err
	}
	if err := db.Configure(ctx, conn, settings); err != nil {
		postgres.Hangup(conn)
		return nil, postgres.Wrap(node, err)
	}
	return conn, nil
}

// transact runs do in a transaction, and retries if a lock is not granted quickly. Each attempt uses a new session, so that
// nothing set by the owners' functions survives.
func (r *Run) transact(ctx context.Context, node string, do func(*pgconn.PgConn) error) error {
	return retryOnLock(ctx, func() error {
		conn, err := r.session(ctx, node)
		if err != nil {
			return err
		}
		defer postgres.Hangup(conn)
		err = conn.Exec(ctx, fmt.Sprintf("BEGIN; SET LOCAL lock_timeout = %d", lockWait.Milliseconds())).Close()
		if err == nil {
			err = do(conn)
		}
		if err == nil {
			err = conn.Exec(ctx, "COMMIT").Close()
		}
		return postgres.Wrap(node, err)
	})
}

// retryOnLock retries while another session holds a lock or a replication origin that is needed.
func retryOnLock(ctx context.Context, try func() error) error {
	for tries := 1; ; tries++ {
		err := try()
		if !postgres.Is(err, "55P03", "40P01", "55006") || tries == lockTries || postgres.Pause(ctx, time.Duration(min(tries, 4))*lockWait) != nil {
			return err
		}
	}
}

// asOwners runs changes in the session's transaction, each as its owner.
func asOwners(ctx context.Context, conn *pgconn.PgConn, node string, changes []ddl.Change) error {
	for _, b := range batches(changes) {
		var err error
		if b.givesAway {
			err = conn.Exec(ctx, strings.Join(b.sql, "; ")).Close()
		} else {
			_, err = owner.Run(ctx, conn, b.owner, b.sql...)
		}
		if err != nil {
			return refused(ctx, node, b.owner, conn, err)
		}
	}
	return nil
}

// batch is a series of consecutive statements with the same owner.
type batch struct {
	owner string
	// givesAway is set for ALTER ... OWNER TO statements. They need the privileges of both the old and the new owner, and call no
	// function, so Healer runs them as its own role.
	givesAway bool
	sql       []string
}

func batches(changes []ddl.Change) (out []batch) {
	for _, c := range changes {
		moves := c.From != nil && c.To != nil && c.From.Settings[catalog.Owner] != c.To.Settings[catalog.Owner]
		for _, sql := range c.SQL {
			away := moves && strings.HasPrefix(sql, "ALTER ") && strings.HasSuffix(sql, " OWNER TO "+postgres.Ident(c.To.Owner()))
			if n := len(out) - 1; n < 0 || out[n].owner != c.Owner || out[n].givesAway != away {
				out = append(out, batch{owner: c.Owner, givesAway: away})
			}
			out[len(out)-1].sql = append(out[len(out)-1].sql, sql)
		}
	}
	return out
}

// alone runs a change that cannot be in a transaction block: CREATE or DROP INDEX CONCURRENTLY. Its locks block neither readers
// nor writers.
func (r *Run) alone(ctx context.Context, node string, c ddl.Change) error {
	if err := r.tryIndexOnEmptyCopy(ctx, node, c); err != nil {
		return err
	}
	conn, err := r.session(ctx, node)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn)
	if err := owner.RunAlone(ctx, conn, c.Owner, c.SQL...); err != nil {
		return refused(ctx, node, c.Owner, conn, err)
	}
	return nil
}

// runSeparately runs one change in its own transaction, or outside any if it is Alone.
func (r *Run) runSeparately(ctx context.Context, node string, c ddl.Change) error {
	if c.Alone {
		return r.alone(ctx, node, c)
	}
	return r.transact(ctx, node, func(conn *pgconn.PgConn) error { return r.runChecked(ctx, conn, node, []ddl.Change{c}) })
}

// refused turns a statement's error into a fault with a remedy, unless the error is transient.
func refused(ctx context.Context, node, role string, conn *pgconn.PgConn, err error) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || conn.IsClosed() || topology.ClassOf(postgres.Wrap(node, err)) == topology.Transient {
		return postgres.Wrap(node, err)
	}
	if pg.Routine == "call_string_check_hook" && pg.Where == "" { // SET ROLE
		return codes.New("schema_rights").On(node).Remedy(rightsRemedy(ctx, conn, node, role)).
			Errorf("Healer cannot run statements as %s, the owner of the object: %w", role, err)
	}
	if pg.Where != "" {
		err = fmt.Errorf("%w, in %.500s", err, statementOf(pg.Where))
	}
	return codes.New("schema_refused").On(node).
		Remedyf("remove the cause, or make the change on %s by hand: healer schema diff shows the statements", node).
		Errorf("as %s: %w", role, err)
}

// rightsRemedy never advises granting a role by which Healer could become a superuser. It ends the session's failed transaction.
func rightsRemedy(ctx context.Context, conn *pgconn.PgConn, node, role string) string {
	got, err := conn.Exec(ctx, "ROLLBACK; SELECT 1 FROM pg_roles r, pg_roles s WHERE r.rolname = "+db.QuoteLiteral(role)+
		" AND s.rolsuper AND pg_has_role(r.oid, s.oid, 'SET')").ReadAll()
	if err != nil || len(got[1].Rows) > 0 {
		return "make the change on " + node + " by hand: healer schema diff shows the statements"
	}
	return fmt.Sprintf("on %s, create that role if it is missing, and run: GRANT %s TO <Healer's role> WITH SET TRUE; or make the change by hand", node, postgres.Ident(role))
}

// statementOf extracts the statement from an error's CONTEXT.
func statementOf(where string) string {
	statement, _, _ := strings.Cut(where, "\nPL/pgSQL function pg_temp")
	return strings.Join(strings.Fields(statement), " ")
}
