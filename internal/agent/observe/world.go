package observe

import (
	"context"
	"slices"
	"time"

	"healer/config"
	"healer/internal/primary"
	"healer/internal/rules/quorum"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// World builds the planner's input from an observation. The detector's verdicts are read now, so they are newer than
// the observation.
func (o *Observer) World(obs topology.Observation) planner.World {
	w := planner.World{
		Self: o.Node, Agents: o.nodeAgents(), Lives: o.lives(), Observation: obs,
		Memory: o.Memory.Nodes(o.Config.Names()),
		Orders: o.Orders.Current(), HoldDown: o.Config.Recovery.HoldDown, Now: time.Now(),
		Guard: planner.GuardLimits{
			MaxBytes: o.Config.Slots.MaxBytes, After: o.Config.Slots.ReleaseAfter,
			Mesh: o.Config.Slots.ReleaseMeshSlots, Disk: o.Disk.Reading().Disk,
		},
		Replayed: o.Memory.Crashes(), Behind: o.Lags.behind(obs),
	}
	if v := o.Config.Verification; v.Mode == config.VerifyContinuously && v.Repair == config.RepairRows {
		w.InOrder = o.Lags.ofOneWriter(w.Behind, w.Now)
	}
	o.Table.Inform(&w)
	w.Flows = o.Flows.Flows(w)
	return w
}

// Snapshot returns the planner's input for the most recent observation.
func (o *Observer) Snapshot() planner.World { return o.World(o.View.Observation()) }

// ReadNow observes the mesh for the role, which cannot wait for the reconcile loop, or for nodes that do not answer
// their probes.
func (o *Observer) ReadNow(ctx context.Context) {
	began := time.Now()
	skipped := append(o.Sight().Unanswered(), failed(o.Detector.Verdicts())...)
	obs, interrupted := unlessLost(ctx, skipped, o.Detector.Watch, func(ctx context.Context) topology.Observation {
		return o.Engine.ObserveAll(ctx, skipped...)
	})
	if !interrupted && ctx.Err() == nil {
		o.View.offer(obs, began)
	}
}

// Sight returns the detector's current view of nodes and agents.
func (o *Observer) Sight() primary.Sight {
	return primary.Sight{
		Self: o.Node, Verdicts: o.Detector.Verdicts(), Agents: o.Detector.Agents(), Witnesses: o.Config.WitnessNames(),
		Patience: Lease(o.Config.Detection),
	}
}

// nodeAgents returns the running agents that may run plans, which is all but the witnesses.
func (o *Observer) nodeAgents() []string {
	return slices.DeleteFunc(o.Detector.Agents(), func(name string) bool {
		_, ok := o.Config.Node(name)
		return !ok
	})
}

// lives returns the part of the detector's verdicts that plans depend on.
func (o *Observer) lives() (out []planner.Life) {
	for _, v := range o.Detector.Verdicts() {
		out = append(out, planner.Life{Node: v.Node, State: planner.State(v.Life), Incarnation: v.Incarnation})
	}
	return out
}

// Lost returns the nodes that currently count as lost.
func (o *Observer) Lost() []string {
	return planner.World{Lives: o.lives(), Observation: o.View.Observation()}.Lost()
}

// learn stores in memory what the reconcile loop has read from the nodes that are part of the mesh. It skips nodes that
// are lost, returning, fenced (Healer has disabled the subscriptions to them), replaced or not yet checked for lost
// transactions, because a different server may be answering under such a name.
func (o *Observer) learn(w planner.World) {
	o.Memory.UpdateRewound(w)
	for _, n := range w.Observation.Nodes {
		if w.Readable() && TakesPart(w, n.Name) {
			o.learnNode(w, n)
		} else if o.mayHaveMissedTables(w, n.Name) {
			o.Memory.LearnMissedTables(n.Name)
		}
	}
	o.before = w.Observation
	o.Memory.LearnLives(o.Detector.Verdicts())
	o.Memory.LearnLinks(o.Engine)
}

func (o *Observer) learnNode(w planner.World, n topology.NodeState) {
	known := engine.MemoryOf(n)
	known.Applied = planner.AppliedOf(n.Name, o.before, w.Observation)
	if o.Config.Commit == config.CommitQuorum {
		n = quorum.Widened(n, w.Observation)
	}
	known.Quorum = quorum.Remember(o.Memory.Node(n.Name).Quorum, n, w.Observation)
	known.Quorum.Waived = known.Quorum.Needed > 0 && w.Orders.QuorumWaived
	known.Quorum.MissedTables = o.missesTables(n.Name, known.Quorum)
	o.Memory.Learn(n.Name, known)
	o.Memory.Ends.Read(n, w.Now)
}

// missesTables reports whether the members of a node's quorum may confirm its commits without all their rows.
func (o *Observer) missesTables(node string, q topology.Quorum) bool {
	return q.Needed > 0 && o.Facts.FailsToRecord(node) || o.Facts.MissTablesOf(node, q.Members)
}

// mayHaveMissedTables is missesTables for a node that no longer takes part. It may have stopped recording after this
// agent last read it. An outside reader stops the recording on all nodes, so the remaining ones speak for it.
func (o *Observer) mayHaveMissedTables(w planner.World, node string) bool {
	q := o.Memory.Node(node).Quorum
	withheld := slices.ContainsFunc(w.Observation.Nodes, o.Facts.ReadersMayStopRecording)
	return q.Needed > 0 && withheld || o.missesTables(node, q)
}

// Lease returns how long a vote for the primary is valid.
func Lease(d config.Detection) time.Duration { return max(d.EvidenceTTL, d.SilentAfter) }
