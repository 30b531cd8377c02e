package apply

import (
	"context"
	"strings"

	"healer/internal/data/server/owner"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Queued is a message from the queue table of pglogical or Spock, with the SQL that carries it out.
type Queued struct {
	SQL string
	// Role is set if the SQL is a client's DDL, and runs it.
	Role string
	// Row is inserted into Queue unless it is nil, so that the target's WAL can serve a later recovery.
	Queue topology.TableName
	Row   map[string]string
	// Queues is set if the engine inserts such a row by itself when the SQL runs. Spock 6 fails to for a CREATE SCHEMA
	// or an extension within a function, so Row is inserted if no other has been.
	Queues bool
	// Hint says how to get past the message if the target refuses it.
	Hint string
}

// Run carries out a message after all preceding changes, and in the same transaction. After DDL, tables that were bound
// before must not be used.
func (c *Calls) Run(ctx context.Context, q Queued) error {
	run := func() error {
		return c.inOrder(ctx, q.Hint, func() error { return c.s.run(ctx, q) })
	}
	if q.Role != "" {
		return c.alter(ctx, run)
	}
	if err := c.rowByRow(ctx); err != nil {
		return c.noteError(err)
	}
	return c.noteError(run())
}

// workerSettingsSQL gives the transaction the settings of an apply worker, which are those of the database and the
// bootstrap superuser. They decide what a literal means and how a column is converted. RESET would not do, because
// Healer overrides them when it connects. Unlike a worker, it does not let clients queue behind it for long.
const workerSettingsSQL = `SET LOCAL check_function_bodies = off; SET LOCAL lock_timeout = '10s';
SELECT set_config(s.name, coalesce(
	(SELECT substr(c, length(s.name) + 2) FROM pg_db_role_setting d, unnest(d.setconfig) c
		WHERE d.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
		AND d.setrole IN (0, 10) AND starts_with(c, s.name || '=') ORDER BY d.setrole DESC, d.setdatabase DESC LIMIT 1),
	(SELECT f.setting FROM pg_file_settings f WHERE lower(f.name) = lower(s.name) AND f.error IS NULL
		ORDER BY f.seqno DESC LIMIT 1),
	s.boot_val), true)
FROM pg_settings s WHERE s.name IN ('TimeZone', 'DateStyle', 'IntervalStyle', 'extra_float_digits', 'bytea_output',
	'xmloption', 'lc_monetary', 'row_security', 'enable_seqscan')`

func (s *Session) run(ctx context.Context, q Queued) error {
	if !q.Queues {
		if err := s.enqueue(ctx, q, "true"); err != nil {
			return err
		}
		return s.execute(ctx, q)
	}
	count := "(SELECT pg_catalog.count(*) FROM " + schema.QuoteTable(q.Queue) +
		" WHERE xmin = pg_catalog.pg_current_xact_id()::xid)"
	before, err := db.Query(ctx, s.conn, "SELECT "+count)
	if err != nil {
		return err
	}
	if err := s.execute(ctx, q); err != nil {
		return err
	}
	return s.enqueue(ctx, q, count+" = "+string(before[0][0]))
}

func (s *Session) execute(ctx context.Context, q Queued) error {
	if q.Role == "" {
		return s.conn.Exec(ctx, q.SQL).Close()
	}
	if err := s.conn.Exec(ctx, workerSettingsSQL).Close(); err != nil {
		return err
	}
	// PL/pgSQL refuses a script whose last statement is SELECT INTO.
	if _, err := owner.Run(ctx, s.conn, q.Role, q.SQL+"\n; SELECT"); err != nil {
		return err
	}
	return db.Configure(ctx, s.conn, sessionSettings())
}

func (s *Session) enqueue(ctx context.Context, q Queued, condition string) error {
	if q.Row == nil {
		return nil
	}
	var columns, values []string
	for name, value := range q.Row {
		columns = append(columns, schema.QuoteIdent(name))
		values = append(values, db.QuoteLiteral(value))
	}
	into := schema.QuoteTable(q.Queue) + " (" + strings.Join(columns, ", ") + ")"
	return s.conn.Exec(ctx, "INSERT INTO "+into+" SELECT "+strings.Join(values, ", ")+" WHERE "+condition).Close()
}
