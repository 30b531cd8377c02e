package linkheal

import (
	"context"

	"healer/internal/data/carry/apply"
	"healer/internal/data/carry/replay"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/server/wal"
	"healer/internal/data/unique/duplicate"
	"healer/internal/workflow/step"
	"healer/postgres"
	"healer/topology"
)

// Session opens a session under the replication origin of a node's disabled subscription. The caller must hold the lock of a
// rejoin.
func (r *Resolver) Session(ctx context.Context, n topology.NodeState, sub topology.Subscription) (*apply.Session, error) {
	conn, err := r.nodes.Session(ctx, n.Name)
	if err != nil {
		return nil, err
	}
	target := r.nodes.Repair.Target(n, sub.Provider, sub, conflict.LastUpdateWins)
	target.Settling = true
	s, err := apply.NewSession(ctx, conn, target)
	return s, postgres.Wrap(n.Name, err)
}

// ApplyUntil uses such a session to apply what the provider committed before the LSN until, resolving duplicates by
// the policy. The subscription stays disabled, and the caller must arrange for the rows to be compared.
//
// It reads from the LSN from. If that is before the progress, it also applies the transaction at the progress, unless
// that has committed.
func (r *Resolver) ApplyUntil(ctx context.Context, s *apply.Session, sub topology.Subscription, from, until topology.LSN) error {
	node := s.Target.Node
	provider, err := r.nodes.Observed(sub.Provider)
	if err != nil {
		return err
	}
	gap := replay.Gap{Origin: provider.Name, Authors: provider.Authors()}
	gap.Tables, err = r.engine.Tables(ctx, node, sub)
	if err != nil {
		return err
	}
	peers, err := r.nodes.Peers(ctx, []string{node, provider.Name})
	defer step.ClosePeers(ctx, peers)
	if err != nil {
		return err
	}
	duplicates, err := duplicate.Begin(ctx, peers, duplicate.Rules{Policy: r.nodes.Conflicts})
	if err != nil {
		return postgres.Wrap(node, err)
	}
	backlog := duplicates.Backlog(provider.Name, node, from)
	_, err = replay.ReplayBacklog(ctx, s, backlog, gap, func(ctx context.Context, from topology.LSN) (*wal.Stream, error) {
		stream, err := r.NextUntil(ctx, node, sub, from, until)
		return stream, postgres.Wrap(provider.Name, err)
	})
	return postgres.Wrap(node, err)
}
