package member

import (
	"context"
	"slices"
	"time"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/rules/quorum"
	"healer/internal/rules/term"
	"healer/postgres"
	"healer/topology"
)

// A node may be the only one, besides the primary, that has some acknowledged commits. So it first stops confirming,
// and is emptied only when other nodes have flushed all that it has confirmed.

// reliefLimit is how long the other nodes get for that. It is short, because commits wait for them meanwhile.
const reliefLimit, reliefPoll = 15 * time.Second, 100 * time.Millisecond

// notThePrimary refuses the only writer, which may have commits that no other node has applied yet.
func (r *filling) notThePrimary(context.Context) error {
	if r.Config.Writers != config.WritersPrimary || r.keptOut(r.seen) {
		return nil
	}
	sameServer := len(r.target().Terms) > 0
	if !sameServer || !slices.Contains(term.Latest(r.seen), r.node) {
		return nil
	}
	return codes.New("not_empty").On(r.node).Remedyf("first move the role: healer switchover --to %s", r.source).
		Errorf("this node is the primary, so a rebuild could destroy commits that only it has")
}

// stopConfirming disables the node's subscriptions, which ends its receiver too.
func (r *filling) stopConfirming(ctx context.Context) error {
	return inOrder(ctx, r.tryRelief, r.abandonTakeovers, r.stop, r.awaitRelief)
}

// stopConfirming has the primary's agent take the node off its list. The subscriptions stay enabled until the node is
// barred as incomplete: if the primary is lost before that, the node is a survivor like any other.
func (r *replacing) stopConfirming(ctx context.Context) error {
	// Without this mark, no agent would go on after a crash: the subscriptions would seem to be disabled by an operator.
	announce := func(ctx context.Context) error { return r.bar(ctx, term.CannotFollow) }
	if r.Config.Commit != config.CommitQuorum { // agents do not manage the list
		return inOrder(ctx, announce, r.filling.stopConfirming)
	}
	return inOrder(ctx, r.tryRelief, announce, r.awaitRelief, r.barFilled, r.abandonTakeovers, r.stop)
}

func (r *filling) tryRelief(ctx context.Context) error {
	return r.relieve(ctx, quorum.Relief{Node: r.node, Trial: true})
}

func (r *filling) awaitRelief(ctx context.Context) error {
	return r.relieve(ctx, quorum.Relief{Node: r.node})
}

func (r *filling) relieve(ctx context.Context, relief quorum.Relief) error {
	if !r.mayHaveConfirmed() {
		return nil
	}
	deadline := time.Now().Add(reliefLimit)
	for {
		if err := r.observe(ctx); err != nil {
			return err
		}
		stored, err := r.stored(ctx)
		if err != nil {
			return err
		}
		why := relief.Pending(r.seen, stored)
		if why == "" {
			return nil
		}
		if time.Now().After(deadline) {
			return codes.New("no_quorum").On(r.node).Transient().
				Remedy("first let the other nodes catch up: healer status shows what holds them back").
				Errorf("the node keeps its rows for now, because %s", why)
		}
		if err := postgres.Pause(ctx, reliefPoll); err != nil {
			return err
		}
	}
}

const storedSQL = `SELECT coalesce(jsonb_object_agg(slot_name, confirmed_flush_lsn), '{}') FROM pg_replication_slots
	WHERE database = current_database() AND starts_with(slot_name, $1) AND confirmed_flush_lsn IS NOT NULL`

func (r *filling) stored(ctx context.Context) (quorum.Stored, error) {
	stored := quorum.Stored{}
	for _, peer := range r.peers {
		var flushed map[string]topology.LSN
		if err := r.Servers[peer].JSON(ctx, &flushed, storedSQL, term.ReceiverPrefix); err != nil {
			return nil, err
		}
		stored[peer] = flushed
	}
	return stored, nil
}

// mayHaveConfirmed is false once an earlier run has relieved the node, and in a restore, which gives up commits.
func (r *filling) mayHaveConfirmed() bool {
	if r.Fill.Restore || r.seen.Barred(r.node, topology.BarRebuild) || len(r.target().Subscriptions) == 0 {
		return false
	}
	waits := func(n topology.NodeState) bool { return quorum.ListsMesh(n, r.seen) }
	return r.Config.Commit == config.CommitQuorum || slices.ContainsFunc(r.others(), waits)
}
