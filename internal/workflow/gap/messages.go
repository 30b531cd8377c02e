package gap

import (
	"context"
	"errors"

	"healer/internal/codes"
	"healer/internal/data/carry/apply"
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

// messages is the state of one transaction's queued messages. An operator can carry out a message by hand, and confirm
// that by creating a mark, a replication origin whose name identifies the message.
type messages struct {
	lsn topology.LSN
	// marks counts the messages so far that can have a mark.
	marks int
	// first asks an operator for the first of them that has none. A stop rolls back the statements that Healer has run in
	// the transaction, and the later ones may depend on them.
	first error
	// stopped is set at a message that Healer may not carry out.
	stopped bool
}

var _ replay.Translator = (*replaying)(nil)

// Translate implements replay.Translator.
func (c *replaying) Translate(ctx context.Context, lsn topology.LSN, row map[string]string) (apply.Queued, error) {
	target, lost := c.laggard.Target, c.plan.Node
	if c.messages.lsn != lsn {
		c.messages = messages{lsn: lsn}
	}
	command, err := c.r.engine.Command(ctx, target, lost, row)
	if err != nil || command.Stop == "" {
		return apply.Queued{SQL: command.SQL, Row: row}, err
	}
	done, mark, err := c.r.engine.DoneAfter(ctx, target, lost, lsn, c.messages.marks)
	c.messages.marks++
	if err != nil || done {
		// Only a commit with a transaction ID moves the progress, and keeps the lost node from sending the message again.
		return apply.Queued{SQL: "SELECT pg_catalog.pg_current_xact_id()"}, err
	}
	confirm := "SELECT pg_replication_origin_create(" + postgres.Literal(mark) + ")"
	if c.messages.first == nil {
		c.messages.first = c.byHand(command, confirm)
	}
	if !c.r.options.allow(command) {
		c.messages.stopped = true
		return apply.Queued{}, nil
	}
	c.holdWaiting(ctx)
	// The statement is not logged, because it may contain a password.
	c.r.Log.Info("replaying DDL of the failed node", "node", target, "of", lost, "transaction", lsn, "role", command.Role)
	return apply.Queued{
		SQL: command.Script, Role: command.Role, Row: row, Queues: command.Queues,
		Hint: "To skip this statement, run there: " + confirm,
	}, nil
}

func (o Options) allow(c engine.Command) bool {
	if c.Script == "" {
		return false
	}
	return o.AllDDL || o.Definitions && c.Defines
}

// Take implements replay.Mesh. It stops the recovery at a message that Translate has left to an operator, so that
// nothing that the lost node sent is skipped.
func (c *replaying) Take(context.Context, topology.LSN, map[string]string) error {
	if c.messages.stopped {
		return c.messages.first
	}
	return nil
}

// byHand returns the Fault that asks an operator to carry out a command.
func (c *replaying) byHand(command engine.Command, confirm string) error {
	by := command.By + "; then"
	if command.Paste != "" {
		by = command.Paste + ";"
	}
	return codes.New("message_in_gap").On(c.laggard.Target).
		Remedyf("on %s: %s %s; and run the recovery again. That origin tells Healer that the command is done",
			c.laggard.Target, by, confirm).
		Errorf("transaction %s from %s contains a queued pglogical or Spock command that Healer cannot replay: %s",
			c.messages.lsn, c.plan.Node, command.Stop)
}
