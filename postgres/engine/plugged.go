package engine

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"healer/postgres"
	"healer/topology"
)

// Plugged is a Dialect whose logs are decoded by its own output plugin and replication
// sets, because pgoutput sends no origins there. It also determines the progress of a
// subscription itself, more precisely than its origin.
type Plugged interface {
	Dialect

	// Plugin is the output plugin's name.
	Plugin() string
	// Reading is a query for what Format needs to know of a node: a JSON value.
	Reading() string
	// Format returns the format of a stream of the node's log with the changes of the
	// tables in those sets.
	Format(reading []byte, sets []string) (Format, error)
	// Counting is a query for the number of transactions with changes after slot $1,
	// decoded with the options $2, that have the origin named $3 and a position after $4
	// there. CountOptions returns the options for those sets.
	Counting() string
	CountOptions(reading []byte, sets []string) ([]string, error)
	// Adopts returns the name of a slot that the engine itself keeps for recoveries,
	// which can be copied as a seed.
	Adopts(database string) string

	// Progress is a query for the position that the node has applied under the origin
	// named $1, as JSON. With $2 that is also on disk.
	Progress() string
	// Settle is a query that moves the origin of the disabled subscription $1 to what has
	// been applied: a JSON boolean that says whether it did.
	Settle() string
	// Halt ends the worker of a disabled subscription; it cannot run in a transaction.
	Halt(name string) string
	// Discarded is a query for the newest commit timestamp of the transactions that
	// subscription $1 has counted as applied without applying them: a JSON number of
	// microseconds since 1970; 0 if there are none.
	Discarded() string

	// Survey is a query for the data of further findings, a JSON value; Surveyed returns
	// these findings.
	Survey() string
	Surveyed(answer []byte) ([]topology.Finding, error)
}

// Format translates the stream of another output plugin to pgoutput, for one stream.
type Format interface {
	// Options are the options of START_REPLICATION.
	Options() []string
	// Translate calls emit with the equivalent messages of pgoutput.
	Translate(message []byte, emit func(pgoutput []byte) error) error
}

// plugged returns nil for a dialect whose logs pgoutput decodes.
func (t nodeDialect) plugged() Plugged {
	p, _ := t.Dialect.(Plugged)
	return p
}

// plugin returns the output plugin of recovery slots.
func (t nodeDialect) plugin() string {
	if p := t.plugged(); p != nil {
		return p.Plugin()
	}
	return plugin
}

// progress returns what a node has applied under an origin.
func (t nodeDialect) progress(ctx context.Context, s *postgres.Server, origin string, flush bool) (topology.LSN, error) {
	p := t.plugged()
	if p == nil {
		return s.Progress(ctx, origin, flush)
	}
	var lsn topology.LSN
	err := s.JSON(ctx, &lsn, p.Progress(), origin, flush)
	return lsn, err
}

// settle moves the origin of a disabled subscription durably to what has been applied:
// the next session that uses the origin begins there.
func (t nodeDialect) settle(ctx context.Context, s *postgres.Server, id uint32) error {
	p := t.plugged()
	if p == nil {
		return nil
	}
	var moved bool
	if err := s.JSON(ctx, &moved, p.Settle(), int64(id)); err != nil || !moved {
		return err
	}
	_, err := s.Flush(ctx)
	return err
}

// reading reads from a node what is needed to decode its log.
func (t nodeDialect) reading(ctx context.Context, s *postgres.Server) ([]byte, error) {
	var raw json.RawMessage
	err := s.JSON(ctx, &raw, t.plugged().Reading())
	return raw, err
}

// survey returns the findings that are specific to the dialect. If they cannot be
// determined, that is a finding too.
func (t nodeDialect) survey(ctx context.Context, s *postgres.Server) []topology.Finding {
	p := t.plugged()
	if p == nil {
		return nil
	}
	var raw json.RawMessage
	err := s.JSON(ctx, &raw, p.Survey())
	var out []topology.Finding
	if err == nil {
		out, err = p.Surveyed(raw)
	}
	switch {
	case err == nil:
	case t.catalogsDiffer(err):
		out = append(out, t.unknownCatalogs(ctx, s, err))
	default:
		out = append(out, topology.Finding{
			Code: "survey", Blocking: true, Detail: fmt.Sprintf("whether %s can take part is unknown: %v", p.Name(), err),
			Remedy: "let Healer's role read the extension's schema",
		})
	}
	return out
}

// Format returns the format of the stream of the source's log from which the target gets
// what it lacks of the lost node; nil if pgoutput sends it, with Publications.
func (e *Engine) Format(ctx context.Context, source, target, lost string) (Format, error) {
	s, err := e.server(source)
	if err != nil {
		return nil, err
	}
	t, err := e.dialectOf(ctx, s)
	if err != nil || t.plugged() == nil {
		return nil, err
	}
	_, sub, err := e.reading(ctx, target, lost)
	if err != nil {
		return nil, err
	}
	reading, err := t.reading(ctx, s)
	if err != nil {
		return nil, err
	}
	return t.plugged().Format(reading, sub.Publications)
}

// Repeats reports whether the node, after a crash, applies once more what it had applied last:
// the progress of its subscriptions is not restored with the rows.
func (e *Engine) Repeats(ctx context.Context, node string) (bool, error) {
	_, t, err := e.at(ctx, node)
	return err == nil && t.plugged() != nil, err
}

// sets returns the source's sets for decoding its log for the target: those that the
// target subscribes to at the lost node, provided that they have all the tables here too.
func (e *Engine) sets(ctx context.Context, source, target, lost string) ([]string, error) {
	if err := e.sameSets(ctx, source, target, lost); err != nil {
		return nil, err
	}
	t, from, err := e.reading(ctx, target, lost)
	if err != nil {
		return nil, err
	}
	need, err := e.receives(ctx, t, from, source, lost)
	if err != nil {
		return nil, err
	}
	lines, err := e.sends(ctx, source, from.Publications)
	if err != nil {
		return nil, err
	}
	out, err := with(e, source, func(s *postgres.Server) ([]topology.Table, error) {
		return readColumns(ctx, s, missing(lines, need, anyShape))
	})
	if err != nil {
		return nil, err
	}
	// DDL in the gap may have renamed or dropped a table: the replay follows that.
	if out = slices.DeleteFunc(out, func(t topology.Table) bool { return t.Missing }); len(out) > 0 {
		return nil, &topology.Fault{
			Class: topology.Permanent, Code: "no_publication", Node: source,
			Hint: "add the table to the same replication set on every node; what was written before that cannot be decoded",
			Err:  fmt.Errorf("none of the sets %q of %s has table %v, which %s receives from %s", from.Publications, source, out[0].TableName, target, lost),
		}
	}
	return from.Publications, nil
}

// countPlugged is CountForeign for a dialect with its own output plugin.
func (t nodeDialect) countPlugged(ctx context.Context, s *postgres.Server, slot string, sub topology.Subscription, from topology.LSN) (int64, error) {
	reading, err := t.reading(ctx, s)
	if err != nil {
		return 0, err
	}
	options, err := t.plugged().CountOptions(reading, sub.Publications)
	if err != nil {
		return 0, err
	}
	var count int64
	err = s.Peek(ctx, &count, t.plugged().Counting(), slot, options, sub.Origin, from.String())
	return count, err
}
