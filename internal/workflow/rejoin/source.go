package rejoin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/repair/repairs"
	"healer/internal/rules/term"
	"healer/planner"
	"healer/topology"
)

// followed reports whether a node that has applied all primaries' transactions in order replicates from this node. A new primary
// fences or marks every node before it serves. So either none has served, or the node has rejoined since, and clients rely on all
// that it has committed.
func followed(obs topology.Observation, node string) bool {
	return slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		sub, _ := n.From(node)
		_, fenced := n.FenceOf(node)
		return (sub.Enabled || sub.TakenOver()) && !fenced && !n.InRecovery && !obs.Rebuilding(n.Name) && !term.Unverified(obs, n.Name)
	})
}

// overruled reports whether an operator has chosen to go on with the node's tail although it was to be undone: only deposed nodes
// are still fenced off from the node, and the node itself, or one that receives its tail, is no longer deposed.
func overruled(obs topology.Observation, node string) bool {
	return (!term.WasDeposed(obs, node) || followed(obs, node)) && !slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		_, stopped := stoppedByFence(n, node)
		return stopped && !term.WasDeposed(obs, n.Name)
	})
}

// tailBegins returns the LSN up to which the node's transactions count as sent: a fenced reader has them, or a node that is neither
// deposed nor behind. If such a node is down, its slot shows what it has.
func tailBegins(obs topology.Observation, node string) (from topology.LSN) {
	origin, _ := obs.Node(node)
	for _, n := range obs.Nodes {
		sub, stopped := stoppedByFence(n, node)
		slot, _ := origin.Slot(topology.SlotMesh, n.Name, "")
		switch {
		case n.InRecovery || !stopped && term.Unverified(obs, n.Name):
		case n.Reachable:
			from = max(from, sub.Progress)
		default:
			from = max(from, slot.Confirmed)
		}
	}
	return from
}

// noSource is the error while no node can say which rows are right in place of the tail's.
func noSource(obs topology.Observation, node string) error {
	var down, deposed []string
	for _, n := range obs.Nodes {
		switch {
		case n.Reachable:
		case term.WasDeposed(obs, n.Name):
			deposed = append(deposed, n.Name)
		default:
			down = append(down, n.Name)
		}
	}
	if len(down) == 0 {
		down = deposed
	}
	fault := codes.New(string(planner.ComparisonWaits)).On(node).Conflict().
		Remedy("another node may have to rejoin first: see healer status").
		Errorf("cannot rejoin %s yet: its rows must first be compared with an up-to-date node, and none is available",
			node)
	if len(down) > 0 {
		fault.Err = fmt.Errorf("%w: start %s", fault.Err, strings.Join(down, ", "))
		fault.Hint = "to go on without the commits that only those nodes have: healer switchover --to " + node + " --force --dry-run"
	}
	return fault
}

// restoring changes a comparison of the nodes so that a deposed primary's rows lose against the source's. That includes tables
// without a key, and the size of a repair needs no approval.
func (r *Run) restoring(mode rowsync.Mode, source string, nodes []string) rowsync.Mode {
	mode.Permit, mode.Guard = r.restoringGate(), r.guardSource(source, nodes)
	mode.Winner, mode.Repair, mode.Copies = rowsync.Successor(source), true, true
	return mode
}

func (r *Run) restoringGate() repairs.Restoring { return repairs.Restoring{Repair: r.Repair} }

// guardSource returns the check that precedes each repair in which the source's rows win on the nodes.
func (r *Run) guardSource(source string, nodes []string) func(context.Context) error {
	return func(ctx context.Context) error {
		if err := r.checkCompared(ctx, nodes); err != nil {
			return err
		}
		return r.checkHasAll(ctx, source, nodes)
	}
}

// checkHasAll fails if one of the nodes has transactions of a lost or fenced node that the source lacks. The source's rows would
// undo them, and they may be the last acknowledged commits of a primary. The recovery that replays them needs no primary, and does
// not wait for a rejoin.
func (r *Run) checkHasAll(ctx context.Context, source string, nodes []string) error {
	now, err := r.Now(ctx)
	if err != nil {
		return err
	}
	from, err := now.Observed(source)
	if err != nil {
		return err
	}
	for _, name := range nodes {
		n, err := now.Observed(name)
		if err != nil {
			return err
		}
		if origin := lacksOf(from, n, now.Observation()); origin != "" {
			return codes.New(string(planner.ComparisonWaits)).Conflict().
				Errorf("the rejoin waits until the recovery of %[2]s has finished, because it copies rows from %[1]s, "+
					"which still lacks transactions of %[2]s that %[3]s has", source, origin, name)
		}
	}
	return nil
}

// lacksOf returns a third node from which n has applied more than the source, and from which the source receives nothing now.
func lacksOf(source, n topology.NodeState, obs topology.Observation) string {
	for _, origin := range obs.Nodes {
		own, reads := source.From(origin.Name)
		other, _ := n.From(origin.Name)
		_, fenced := source.FenceOf(origin.Name)
		_, unverified := source.GapOf(origin.Name)
		if reads && (unverified || (fenced || !origin.Reachable) && other.Progress > own.Progress) {
			return origin.Name
		}
	}
	return ""
}
