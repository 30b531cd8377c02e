package gap

import (
	"context"
	"errors"
	"fmt"

	"healer/internal/data/carry/replay"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// rowFilter opens the filter for rows that the origin would not have sent to the target; nil if there are no row filters.
func (r *Replayer) rowFilter(ctx context.Context, p planner.Plan, l *Laggard) (*replay.Sieve, error) {
	filters, err := r.engine.Filters(ctx, l.Source, l.Target, p.Node)
	if err != nil || len(filters) == 0 {
		return nil, err
	}
	conn, err := r.Session(ctx, l.Source)
	if err != nil {
		return nil, err
	}
	s, err := replay.NewSieve(ctx, l.Source, conn, filters)
	if err != nil {
		return nil, postgres.Wrap(l.Source, errors.Join(err, s.Close(context.WithoutCancel(ctx))))
	}
	return s, nil
}

// applyMessage carries out on the target what a logical message in the gap asks for. If it cannot, it stops the recovery, so that
// nothing the lost node sent is skipped. An operator can then do the work by hand and confirm that by creating a mark, a
// replication origin whose name identifies the message. Each such message needs its own mark, so stops counts them per
// transaction.
func (r *Replayer) applyMessage(ctx context.Context, p planner.Plan, l *Laggard, lsn topology.LSN, row map[string]string, stops map[topology.LSN]int) error {
	c, err := r.engine.Command(ctx, l.Target, p.Node, row)
	if err != nil {
		return err
	}
	if c.SQL != "" {
		return postgres.Wrap(l.Target, r.command(ctx, l.Target, c.SQL))
	}
	if c.Stop == "" {
		return nil
	}
	done, mark, err := r.engine.DoneAfter(ctx, l.Target, p.Node, lsn, stops[lsn])
	stops[lsn]++
	if err != nil || done {
		return err
	}
	if c.Defines && r.options.DDL {
		return r.applyDDL(ctx, p, l, c, mark)
	}
	by := c.By + "; then"
	if c.Paste != "" {
		by = c.Paste + ";"
	}
	return &topology.Fault{
		Class: topology.Permanent, Code: "message_in_gap", Node: l.Target,
		Hint: fmt.Sprintf("on %s: %s SELECT pg_replication_origin_create('%s'); and run the recovery again. That origin tells Healer that the command is done", l.Target, by, mark),
		Err:  fmt.Errorf("transaction %s from %s contains a queued pglogical or Spock command that Healer cannot replay: %s", lsn, p.Node, c.Stop),
	}
}

// ddlLockTimeout limits the wait for a table of the laggard that another session has locked.
const ddlLockTimeout = "SET LOCAL lock_timeout = '10s'"

// applyDDL runs on the target the DDL that the lost node ran at this point of the gap, and records that with a mark in the same
// transaction. The replay must then restart, because it has read the old table definitions.
func (r *Replayer) applyDDL(ctx context.Context, p planner.Plan, l *Laggard, c engine.Command, mark string) error {
	// The apply session may have locked the table, for earlier changes of the same transaction.
	l.Broken(ctx)
	sql := "BEGIN; " + ddlLockTimeout + "; " + c.Paste +
		"; SELECT pg_catalog.pg_replication_origin_create(" + postgres.Literal(mark) + "); COMMIT"
	if err := r.command(ctx, l.Target, sql); err != nil {
		return postgres.Wrap(l.Target, fmt.Errorf("cannot replay a DDL statement from %s: %w", p.Node, err))
	}
	r.Log.Info("replayed a DDL statement of the failed node on a node that had missed it", "node", l.Target, "of", p.Node, "what", c.Stop)
	return &topology.Fault{
		Class: topology.Transient, Code: "ddl_applied", Node: l.Target, Hint: "no action needed",
		Err: fmt.Errorf("the replay of the missing transactions on %s must restart with the new table definitions, because it has just applied a DDL statement from %s", l.Target, p.Node),
	}
}

// command runs SQL on a node in a session of its own.
func (r *Replayer) command(ctx context.Context, node, sql string) error {
	conn, err := r.Session(ctx, node)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	return conn.Exec(ctx, sql).Close()
}
