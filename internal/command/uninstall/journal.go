package uninstall

import (
	"context"
	"slices"

	"healer/internal/codes"
	"healer/internal/data/migration/journal"
	"healer/internal/mesh"
	"healer/internal/sql/schema"
)

// planJournal lists the schema of the event triggers on each node. Once schema changes are published, it stays for as long as a link
// is down: a record that is still on its way would stop that link for good.
func (m *observed) planJournal(ctx context.Context, w *work) error {
	var found []thing
	published := false
	for _, n := range m.seen.Nodes {
		if !n.Reachable || n.InRecovery {
			continue
		}
		state, err := journal.Read(ctx, m.Servers[n.Name])
		if err != nil {
			return err
		}
		published = published || len(state.Publications) > 0
		if state.Installed() {
			found = append(found, thing{Node: n.Name, Kind: kindSchema, Name: schema.JournalSchema, Why: "with its event triggers: migrations will no longer be replicated"})
		}
	}
	down := len(w.Unread) > 0 || slices.ContainsFunc(w.Left, func(t thing) bool { return t.Kind == kindSubscription })
	if !published || !down {
		w.Removed = append(w.Removed, found...)
		return nil
	}
	for _, t := range found {
		t.Why = "a schema change may not have been replicated yet, because a link is down"
		t.ByHand = "run this again when all links work; or, if that node is gone for good, on " + t.Node + ": SELECT healer_ddl.uninstall()"
		w.Left = append(w.Left, t)
	}
	return nil
}

// drainJournal returns when no record is on its way, and none will follow.
func (m *observed) drainJournal(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, removeLimit)
	defer cancel()
	now := m.Observe(ctx, nil)
	published, err := journal.Mesh{Nodes: now.Nodes, Servers: m.Servers}.Stop(ctx)
	if err == nil && published {
		err = m.Engine.Barrier(ctx, mesh.New(m.Engine, m.Servers).Group(now).Links)
	}
	if err != nil {
		return codes.New("links_behind").Errorf("some schema changes may not have been replicated yet: %w", err)
	}
	return nil
}
