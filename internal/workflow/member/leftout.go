package member

import (
	"context"
	"slices"

	"healer/internal/codes"
	"healer/internal/mesh"
	"healer/internal/rules/partial"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// This file has what a rebuild does about the lost nodes that it leaves out; see package partial.

// absent returns the nodes that are not part of the run's mesh.
func (r *run) absent() []string {
	return slices.DeleteFunc(r.Config.Names(), func(name string) bool { return slices.Contains(r.Observation.Names(), name) })
}

// lookAround reads the run's nodes, with what they have recorded about the absent ones.
func (r *run) lookAround(ctx context.Context) topology.Observation {
	return mesh.New(r.Engine, r.Servers).Observe(ctx, r.absent()...)
}

// finalProgress fails unless the peers have ended with the same transactions of an absent node as at its first call.
func (r *replacing) finalProgress(obs topology.Observation, lost string) (topology.LSN, error) {
	progress, final := partial.Final(obs, lost, r.peers)
	if first, asked := r.final[lost]; !final || asked && first != progress {
		return 0, codes.New("plan_changed").On(r.node).Conflict().
			Errorf("the rebuild must begin again, because the other nodes are receiving transactions of %s", lost)
	}
	r.final[lost] = progress
	return progress, nil
}

// detach cuts the node's links with the absent nodes, which may come back at any moment. The node is barred already.
func (r *replacing) detach(ctx context.Context) error {
	if len(r.absent()) == 0 {
		return nil
	}
	all := r.lookAround(ctx)
	node, _ := all.Node(r.node)
	for _, lost := range r.absent() {
		if _, err := r.finalProgress(all, lost); err != nil {
			return err
		}
		if err := r.dropLink(ctx, node, lost); err != nil {
			return err
		}
	}
	r.seen = partial.Among(all, r.Observation.Names())
	return r.stop(ctx) // an earlier copy does not count: it may have transactions that the peers lack
}

func (r *replacing) dropLink(ctx context.Context, node topology.NodeState, lost string) error {
	sub, _ := node.From(lost)
	if err := r.Engine.Disable(ctx, r.node, sub.ID); err != nil {
		return err
	}
	if err := r.Engine.Unbar(ctx, r.node, lost); err != nil { // by that an earlier run would vouch for the tables
		return err
	}
	slot, has := node.Slot(topology.SlotMesh, lost, "")
	if !has {
		return nil
	}
	return r.Engine.DropMeshSlot(ctx, r.node, slot.Name)
}

// leaveOut makes the node a survivor of the absent nodes like any other. Up to here these could simply have rejoined.
func (r *replacing) leaveOut(ctx context.Context) error {
	for _, lost := range r.absent() {
		all := r.lookAround(ctx)
		progress, err := r.finalProgress(all, lost)
		if err != nil {
			return err
		}
		source, _ := all.Node(r.source)
		fence, _ := source.FenceOf(lost)
		for _, peer := range r.peers {
			if err := r.Engine.Bar(ctx, peer, lost, partial.LeftOut, fence.Identity); err != nil {
				return err
			}
		}
		node, _ := all.Node(r.node)
		sub, _ := node.From(lost)
		if err := r.survive(ctx, sub, progress, fence.Identity); err != nil {
			return err
		}
	}
	return nil
}

// survive records on the node that it has a lost provider's transactions up to an LSN, and is fenced off from the rest.
func (r *replacing) survive(ctx context.Context, sub topology.Subscription, progress topology.LSN, lost topology.Identity) error {
	for _, store := range sub.Stores { // the peers have all that the node has confirmed
		if err := r.Engine.ForgetMark(ctx, r.node, sub.Provider, store); err != nil {
			return err
		}
	}
	server := r.Servers[r.node]
	if err := server.Exec(ctx, "SELECT pg_replication_origin_advance($1, $2::pg_lsn)", sub.Origin, progress.String()); err != nil {
		return err
	}
	err := server.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		have, err := postgres.LockMarks(ctx, tx, mark.FencesOf(server.Database(), sub.ID))
		if err != nil || len(have) > 0 {
			return err
		}
		return postgres.CreateMark(ctx, tx, mark.Fence(server.Database(), sub.ID, sub.Provider, lost))
	})
	if err != nil {
		return err
	}
	return r.Engine.Bar(ctx, r.node, sub.Provider, partial.LeftOut, lost)
}

// forgetVoidBars removes the bars that the node has kept of a rebuild which has ended without it.
func (r *run) forgetVoidBars(ctx context.Context) error {
	if !partial.WasLeftOut(r.seen, r.node) {
		return nil
	}
	for _, peer := range r.peers {
		if err := r.Engine.Unbar(ctx, r.node, peer); err != nil {
			return err
		}
	}
	return nil
}
