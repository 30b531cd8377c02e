package engine

import (
	"context"
	"encoding/json"

	"healer/internal/codes"
	"healer/postgres"
	"healer/topology"
)

// Plugged is a Dialect whose WAL is decoded with the engine's own output plugin and replication sets, because pgoutput does
// not send replication origins on its servers. It also tracks a subscription's progress itself, more precisely than the
// replication origin does.
type Plugged interface {
	Dialect

	// Plugin is the output plugin's name.
	Plugin() string
	// Reading returns a query for the information about a node that Format needs, as a JSON value.
	Reading() string
	// Format returns the Format for streaming, from the node's WAL, the changes to the tables in the given sets.
	Format(reading []byte, sets []string) (Format, error)
	// Counting returns a query that decodes slot $1 with the options $2, and counts the transactions with changes that have the
	// replication origin named $3 and an origin LSN after $4. CountOptions returns the options for the given sets.
	Counting() string
	CountOptions(reading []byte, sets []string) ([]string, error)
	// Adopts returns the name of a slot that the engine itself keeps for recoveries. Healer can copy it as a seed slot.
	Adopts(database string) string

	// Progress returns a query for the LSN that the node has applied under the replication origin named $1, as JSON. If $2 is
	// true, only flushed progress counts.
	Progress() string
	// Settle returns a query that advances the replication origin of the disabled subscription $1 to what has really been
	// applied. Its result is a JSON boolean that says whether the origin moved.
	Settle() string
	// Halt returns a statement that stops the worker of a disabled subscription. It cannot run in a transaction.
	Halt(name string) string
	// Discarded is a query for the newest commit timestamp of the transactions that
	// subscription $1 has counted as applied without applying them: a JSON number of
	// microseconds since 1970; 0 if there are none.
	Discarded() string

	// Survey returns a query, with a JSON result, for the data behind the engine's own findings. Surveyed turns
	// that result into findings.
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

// plugged returns the dialect as a Plugged, or nil if its WAL is decoded with pgoutput.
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

// progress returns the LSN that a node has applied under a replication origin.
func (t nodeDialect) progress(ctx context.Context, s *postgres.Server, origin string, flush bool) (topology.LSN, error) {
	p := t.plugged()
	if p == nil {
		return s.Progress(ctx, origin, flush)
	}
	var lsn topology.LSN
	err := s.JSON(ctx, &lsn, p.Progress(), origin, flush)
	return lsn, err
}

// syncOrigin durably advances the replication origin of a disabled subscription to what has really been applied, because the
// next session that uses the origin starts there.
func (t nodeDialect) syncOrigin(ctx context.Context, s *postgres.Server, id uint32) error {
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

// readFormatInfo reads from a node the information needed to decode its WAL.
func (t nodeDialect) readFormatInfo(ctx context.Context, s *postgres.Server) ([]byte, error) {
	var raw json.RawMessage
	err := s.JSON(ctx, &raw, t.plugged().Reading())
	return raw, err
}

// survey returns the findings that are specific to the dialect. If the server refuses the query, that is a finding too. If
// it does not answer, that is an error, because it says nothing about how the node is set up.
func (t nodeDialect) survey(ctx context.Context, s *postgres.Server) ([]topology.Finding, error) {
	p := t.plugged()
	if p == nil {
		return nil, nil
	}
	var raw json.RawMessage
	err := s.JSON(ctx, &raw, p.Survey())
	var out []topology.Finding
	if err == nil {
		out, err = p.Surveyed(raw)
	}
	switch {
	case err == nil:
	case ctx.Err() != nil, topology.ClassOf(err) == topology.Transient:
		return nil, err
	case t.catalogsDiffer(err):
		out = append(out, t.unknownCatalogs(ctx, s, err))
	default:
		out = append(out, codes.New("survey").Unready(true).
			Findingf("cannot check whether %s is set up as Healer needs: %v", p.Name(), err))
	}
	return out, nil
}

// Format returns the Format of the source's stream from which the target gets the lost node's missing transactions. It returns
// nil if the stream uses pgoutput, with the publications from Publications.
func (e *Engine) Format(ctx context.Context, source, target, lost string) (Format, error) {
	s, err := e.server(source)
	if err != nil {
		return nil, err
	}
	t, err := e.dialectOf(ctx, s)
	if err != nil || t.plugged() == nil {
		return nil, err
	}
	_, sub, err := e.subscriptionTo(ctx, target, lost)
	if err != nil {
		return nil, err
	}
	reading, err := t.readFormatInfo(ctx, s)
	if err != nil {
		return nil, err
	}
	return t.plugged().Format(reading, sub.Publications)
}

// Repeats reports whether the node applies its last transactions a second time after a crash, because its engine does not
// restore a subscription's progress together with the rows.
func (e *Engine) Repeats(ctx context.Context, node string) (bool, error) {
	_, t, err := e.at(ctx, node)
	return err == nil && t.plugged() != nil, err
}

// sets returns the replication sets with which to decode the source's WAL for the target. These are the sets that the target
// subscribes to on the lost node, provided that they contain all needed tables on the source too.
func (e *Engine) sets(ctx context.Context, source, target, lost string) ([]string, error) {
	if err := e.sameSets(ctx, source, target, lost); err != nil {
		return nil, err
	}
	t, from, err := e.subscriptionTo(ctx, target, lost)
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
	out, err := e.despiteDDL(ctx, source, target, lost, missing(lines, need, anyShape))
	if err != nil {
		return nil, err
	}
	if len(out) > 0 {
		return nil, codes.New("no_publication").On(source).
			Remedyf("add the table to the same replication set on every node; "+
				"if healer verify shows that %s lacks earlier changes to the table, rebuild %s", target, target).
			Errorf("this node cannot supply the changes of failed node %s that %s has missed, because table %v is in "+
				"none of this node's replication sets %q", lost, target, out[0], from.Publications)
	}
	return from.Publications, nil
}

// countPlugged is CountForeign for a dialect with its own output plugin.
func (t nodeDialect) countPlugged(ctx context.Context, s *postgres.Server, slot string, sub topology.Subscription, from topology.LSN) (int64, error) {
	reading, err := t.readFormatInfo(ctx, s)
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
