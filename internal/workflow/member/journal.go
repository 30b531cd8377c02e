package member

import (
	"context"
	"slices"

	"healer/internal/data/migration/journal"
	"healer/internal/sql/schema"
	"healer/planner"
	"healer/postgres/engine"
)

// withoutJournal leaves out the table that carries schema changes. It has no rows to copy, and is no part of the application's schema.
func withoutJournal(tables []engine.Replica) (rest []engine.Replica, found bool) {
	rest = slices.DeleteFunc(tables, func(t engine.Replica) bool { return t.TableName == schema.Journal() })
	return rest, len(rest) < len(tables)
}

func (r *run) journal(node string) journal.Mesh {
	return journal.Mesh{Nodes: r.seen.Nodes, Servers: r.Servers, ReadOnly: r.readOnly(node)}
}

// mayRecord refuses a node on which the schema change journal cannot be installed, because a peer's first schema change would
// then stop replication. It also refuses a new node whose release of PostgreSQL cannot apply the records.
func (r *run) mayRecord(ctx context.Context) error {
	if !r.journaled {
		return nil
	}
	err := journal.MayInstall(ctx, r.Servers[r.node])
	if r.Plan.Kind != planner.Add {
		return err
	}
	return Obstacles(err, journal.MayAdd(ctx, r.target(), r.Servers[r.source]))
}

// admitToJournal installs the journal on the node. It must run before the node has any link, so that the node misses no
// recorded schema change. If the mesh does not publish the journal yet, the agents later connect all nodes at once.
func (r *run) admitToJournal(ctx context.Context) error {
	if !r.journaled {
		return nil
	}
	var sets [][]string
	for _, p := range r.peers {
		sets = append(sets, r.back[p].Publications)
	}
	return r.journal(r.node).Admit(ctx, r.node, r.source, sets)
}

// receiveRecords makes a subscription receive the journal. It must run before the subscription is enabled.
func (r *run) receiveRecords(ctx context.Context, node string, l engine.Link) error {
	if !r.journaled {
		return nil
	}
	return r.journal(node).Receive(ctx, r.state(node), l.Name)
}

// listsOwnTables reports whether a new subscription gets the subscriber's tables instead of the provider's. PostgreSQL refuses a
// provider that has other tables, and it may have: a node that is being replaced has yet to apply the migrations that ran during its
// copy, and the source's other subscribers may have stopped before a migration.
func (r *run) listsOwnTables(ctx context.Context, p engine.Pair) (bool, error) {
	if !r.journaled || !r.Fill.Replace || p.To == r.source || p.To != r.node && !r.othersStopped(ctx) {
		return false, nil
	}
	return journal.CanListTables(ctx, r.Servers[p.To])
}

// receiveCopied makes a subscription of the node receive the tables that were copied to it.
func (r *run) receiveCopied(ctx context.Context, l engine.Link) error {
	var names []string
	for _, t := range r.tables {
		names = append(names, schema.QuoteTable(t.TableName))
	}
	return journal.ReceiveTables(ctx, r.Servers[r.node], l.Name, names)
}
