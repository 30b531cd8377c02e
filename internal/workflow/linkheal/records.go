package linkheal

import (
	"context"
	"fmt"
	"iter"

	"healer/internal/data/migration/journal"
	"healer/internal/data/server/wal"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// Records yields the recorded schema changes that a node's subscription has yet to apply, in their order.
func (r Finder) Records(ctx context.Context, node string, sub topology.Subscription) iter.Seq2[journal.Record, error] {
	return func(yield func(journal.Record, error) bool) {
		from, err := r.resolver.engine.Progress(ctx, node, sub.Origin, false)
		var stream *wal.Stream
		if err == nil {
			stream, err = r.resolver.Next(ctx, node, sub, from)
		}
		if err != nil {
			yield(journal.Record{}, postgres.Wrap(sub.Provider, err))
			return
		}
		defer func() { _ = stream.Close(context.WithoutCancel(ctx)) }()
		for c, err := range wal.NewReader(stream).Changes(ctx) {
			if err != nil {
				yield(journal.Record{}, postgres.Wrap(sub.Provider, err))
				return
			}
			if c.Kind == wal.MsgInsert && c.Tx.Origin == "" && c.Rel.Table == schema.Journal() && !yield(journal.ParseRecord(c.New[0].Text, c.New[1].Text, c.Tx.CommitLSN), nil) {
				return
			}
		}
	}
}

// Blocker finds what a failing apply worker cannot apply: a recorded schema change, or a duplicate.
func (r Finder) Blocker(ctx context.Context, obs topology.Observation, f topology.Flow) (topology.Cause, bool) {
	n, _ := obs.Node(f.Subscriber)
	sub, _ := n.From(f.Provider)
	c, err := r.failedRecord(ctx, n, sub)
	if err != nil {
		r.log.Debug("cannot look for a schema change that has failed", "node", n.Name, "subscription", sub.Name, "error", err)
	}
	if c.Kind != "" {
		return c, true
	}
	return r.Duplicate(ctx, obs, f)
}

// failedRecord searches the waiting schema changes for the one on which the node last failed. The cause is empty if there is none.
func (r Finder) failedRecord(ctx context.Context, n topology.NodeState, sub topology.Subscription) (topology.Cause, error) {
	if n.Engine != "" {
		return topology.Cause{}, nil
	}
	state, err := journal.Read(ctx, r.servers[n.Name])
	if err != nil || state.Failure == 0 {
		return topology.Cause{}, err
	}
	var first topology.LSN
	for record, err := range r.Records(ctx, n.Name, sub) {
		if first == 0 {
			first = record.Commit
		}
		if err != nil || record.Commit != first { // a worker reaches later transactions only after this one
			return topology.Cause{}, err
		}
		if state.Failure.Of(record) {
			return recordCause(n, sub.Provider, record, state.Failure), nil
		}
	}
	return topology.Cause{}, nil
}

func recordCause(n topology.NodeState, provider string, record journal.Record, failure journal.Failure) topology.Cause {
	node := n.Name
	c := topology.Cause{
		Kind: topology.CauseApplyError, Table: record.Table,
		Detail: fmt.Sprintf("%s cannot apply a schema change from %s (SQLSTATE %s): %s", node, provider, failure.Code(), record),
		Remedy: fmt.Sprintf("%s; the PostgreSQL log of %s has the error. To skip this statement, run there: %s", failure.Remedy(node), node, record.Skip()),
	}
	switch {
	case failure.NeedsAgent():
		c.Kind, c.LSN, c.Remedy = topology.CauseSchema, record.Commit, "healer schema sync --dry-run"
		c.Detail = fmt.Sprintf("a schema change from %s takes the apply worker on %s longer than wal_sender_timeout allows: %s", provider, node, record)
		if fault := journal.ForgetsOrigin(n); fault != nil {
			c.Detail = fmt.Sprintf("on %s, a schema change from %s must be applied by an agent instead of the apply worker, because %v: %s", node, provider, fault.Err, record)
		}
	case failure.LacksObject():
		c.Kind = topology.CauseSchema
	}
	return c
}
