package subtables

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/mesh"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Copy is a table whose initial copy is not finished. Until it is, the apply worker drops the table's changes.
type Copy struct {
	Table topology.TableName
	// PID is the process id of the table synchronization worker, or 0 if none is running. Bytes is how much the worker has
	// copied. Caught is the LSN that it has reached while catching up with the changes made during the copy.
	PID, Bytes, Caught int64
}

// Copies lists the unfinished initial copies of one subscription.
type Copies struct {
	Tables []Copy
	// Failures is how many copies have ended with an error so far. PostgreSQL 19 has renamed that counter.
	Failures int64
}

const copiesSQL = `SELECT n.nspname, c.relname, coalesce(w.pid, 0), coalesce(p.bytes_processed, 0), coalesce(w.received_lsn - '0/0', 0),
	(SELECT coalesce(sum(coalesce(j -> 'sync_table_error_count', j -> 'sync_error_count')::bigint), 0)
		FROM pg_stat_subscription_stats s, to_jsonb(s) j WHERE subid = $1)
FROM pg_subscription_rel r JOIN pg_class c ON c.oid = r.srrelid JOIN pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN pg_stat_subscription w ON w.subid = r.srsubid AND w.relid = r.srrelid LEFT JOIN pg_stat_progress_copy p ON p.pid = w.pid
WHERE r.srsubid = $1 AND r.srsubstate NOT IN ('r', 's') AND c.relkind <> 'S' ORDER BY 1, 2`

// Copying reports whether the node was observed to have a table whose initial copy is not finished.
func Copying(n topology.NodeState) bool {
	return slices.ContainsFunc(n.Findings, func(f topology.Finding) bool { return f.Code == "table_copy" })
}

// ReadCopies reads the unfinished initial copies of a link that uses built-in replication. It runs no query if the group's
// observation of the subscriber shows none.
func ReadCopies(ctx context.Context, g *mesh.Group, link engine.Pair) (out Copies, _ error) {
	to, _ := g.Seen.Node(link.To)
	sub, native := Native(g, link)
	if !native || !sub.Enabled || !Copying(to) {
		return out, nil
	}
	got, err := ask(ctx, g, link.To, db.Statement{SQL: copiesSQL, Params: oidOf(sub)})
	if err != nil {
		return out, err
	}
	for _, r := range got[0] {
		c := Copy{Table: tableOf(r)}
		if err := db.Numbers(r[2:], &c.PID, &c.Bytes, &c.Caught, &out.Failures); err != nil {
			return out, err
		}
		out.Tables = append(out.Tables, c)
	}
	return out, nil
}

// ReadColliding returns, for each link whose initial copies have failed, the tables still being copied that already have rows on
// the subscriber. This happens after REFRESH PUBLICATION with copy_data in a mesh, because every provider sends the same rows.
func ReadColliding(ctx context.Context, g *mesh.Group) (out []Unreceived, _ error) {
	for _, link := range g.Links {
		copies, err := ReadCopies(ctx, g, link)
		if err != nil {
			return nil, err
		}
		if copies.Failures == 0 {
			continue
		}
		filled := make([]db.Statement, len(copies.Tables))
		for i, c := range copies.Tables {
			filled[i].SQL = "SELECT 1 FROM " + schema.QuoteTable(c.Table) + " LIMIT 1"
		}
		got, err := ask(ctx, g, link.To, filled...)
		if err != nil {
			return nil, err
		}
		sub, _ := Native(g, link)
		u := Unreceived{Pair: link, Subscription: sub.Name, Colliding: true}
		for i, c := range copies.Tables {
			if len(got[i]) > 0 {
				u.Tables = append(u.Tables, c.Table)
			}
		}
		if len(u.Tables) > 0 {
			out = append(out, u)
		}
	}
	return out, nil
}

// skipFunction creates a trigger function that discards the rows inserted by the table synchronization workers of one
// subscription, and lets all other rows through. The function is temporary, so its triggers are dropped when the session ends.
const skipFunction = `CREATE FUNCTION pg_temp.healer_skip_copy() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
	IF EXISTS (SELECT FROM pg_catalog.pg_stat_get_subscription(NULL) w
		WHERE w.pid = pg_catalog.pg_backend_pid() AND w.relid IS NOT NULL AND w.subid = TG_ARGV[0]::pg_catalog.oid) THEN RETURN NULL; END IF;
	RETURN NEW;
END $$`

const (
	// skipPoll is the interval between checks of a copy's progress, and between attempts to get a lock.
	skipPoll = 500 * time.Millisecond
	// skipPatience is how long a copy may go without progress. It allows for PostgreSQL's delay of five seconds before it
	// restarts a failed copy.
	skipPatience = 30 * time.Second
)

// skipCopies makes the tables' initial copies succeed without inserting any row. PostgreSQL has no command that cancels a copy,
// short of dropping the subscription.
func (u Unreceived) skipCopies(ctx context.Context, g *mesh.Group) (err error) {
	conn, err := g.Session(ctx, u.To)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn)
	if err := conn.Exec(ctx, "SET lock_timeout = '500ms'; "+skipFunction).Close(); err != nil {
		return postgres.Wrap(u.To, err)
	}
	sub, _ := Native(g, u.Pair)
	trigger := fmt.Sprint("healer_skip_copy_", sub.ID)
	defer func() {
		err = errors.Join(err, postgres.Wrap(u.To, whenUnlocked(context.WithoutCancel(ctx), conn, "DROP FUNCTION pg_temp.healer_skip_copy() CASCADE")))
	}()
	for _, t := range u.Tables {
		if err := whenUnlocked(ctx, conn, fmt.Sprintf(`CREATE OR REPLACE TRIGGER %s BEFORE INSERT ON %s FOR EACH ROW EXECUTE FUNCTION pg_temp.healer_skip_copy(%d);
			ALTER TABLE %[2]s ENABLE REPLICA TRIGGER %[1]s`, trigger, schema.QuoteTable(t), sub.ID)); err != nil {
			return postgres.Wrap(u.To, err)
		}
	}
	return u.awaitCopies(ctx, g)
}

// whenUnlocked runs DDL, and retries after each lock timeout. The pauses between attempts let clients use the table.
func whenUnlocked(ctx context.Context, conn *pgconn.PgConn, sql string) error {
	for began := time.Now(); ; {
		err := conn.Exec(ctx, sql).Close()
		if !postgres.Is(err, "55P03") || time.Since(began) > skipPatience || postgres.Pause(ctx, skipPoll) != nil {
			return err
		}
	}
}

func (u Unreceived) awaitCopies(ctx context.Context, g *mesh.Group) error {
	var progress CopyProgress
	for {
		copies, err := ReadCopies(ctx, g, u.Pair)
		copies.Tables = slices.DeleteFunc(copies.Tables, func(c Copy) bool { return !slices.Contains(u.Tables, c.Table) })
		if err != nil || len(copies.Tables) == 0 {
			return err
		}
		if stuck, _ := progress.Take(copies, time.Now(), skipPatience); len(stuck) > 0 {
			return fmt.Errorf("%[3]s cannot start replicating %[1]s from %[2]s, because the table synchronization worker does not finish: see the server log of %[3]s", Names(stuck), u.From, u.To)
		}
		if err := postgres.Pause(ctx, skipPoll); err != nil {
			return err
		}
	}
}
