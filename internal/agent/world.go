package agent

import (
	"context"
	"slices"
	"time"

	"healer/config"
	"healer/detector"
	"healer/internal/agent/schedule"
	"healer/internal/primary"
	"healer/internal/rules/quorum"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// world builds the planner's input from an observation. The detector's verdicts are read now, so they are newer than the
// observation.
func (o *observer) world(obs topology.Observation) planner.World {
	w := planner.World{
		Self: o.node, Agents: o.nodeAgents(), Lives: o.lives(), Observation: obs, Memory: o.memory.nodes(o.cfg.Names()),
		Orders: o.orders.current(), HoldDown: o.cfg.Recovery.HoldDown, Now: time.Now(),
		Guard: planner.GuardLimits{
			MaxBytes: o.cfg.Slots.MaxBytes, After: o.cfg.Slots.ReleaseAfter, Mesh: o.cfg.Slots.ReleaseMeshSlots, Disk: o.disk.reading().Disk,
		},
		Replayed: o.memory.crashes(), Behind: o.lags.behind(obs),
	}
	if v := o.cfg.Verification; v.Mode == config.VerifyContinuously && v.Repair == config.RepairRows {
		w.InOrder = o.lags.ofOneWriter(w.Behind, w.Now)
	}
	o.table.Inform(&w)
	w.Flows = o.flows.Flows(w)
	return w
}

// last returns the planner's input for the most recent observation.
func (o *observer) last() planner.World { return o.world(o.view.observation()) }

// readNow observes the mesh for the role, which cannot wait for the reconcile loop, or for nodes that do not answer their probes.
func (o *observer) readNow(ctx context.Context) {
	began := time.Now()
	skipped := append(o.sight().Unanswered(), failed(o.detector.Verdicts())...)
	obs, interrupted := unlessLost(ctx, skipped, o.detector.Watch, func(ctx context.Context) topology.Observation {
		return o.engine.ObserveAll(ctx, skipped...)
	})
	if !interrupted && ctx.Err() == nil {
		o.view.offer(obs, began)
	}
}

// sight returns the detector's current view of nodes and agents.
func (o *observer) sight() primary.Sight {
	return primary.Sight{Self: o.node, Verdicts: o.detector.Verdicts(), Agents: o.detector.Agents(), Witnesses: o.cfg.WitnessNames(), Patience: o.lease()}
}

// nodeAgents returns the running agents that may run plans, which is all but the witnesses.
func (o *observer) nodeAgents() []string {
	return slices.DeleteFunc(o.detector.Agents(), func(name string) bool {
		_, ok := o.cfg.Node(name)
		return !ok
	})
}

// lives returns the part of the detector's verdicts that plans depend on.
func (o *observer) lives() (out []planner.Life) {
	for _, v := range o.detector.Verdicts() {
		out = append(out, planner.Life{Node: v.Node, State: planner.State(v.Life), Incarnation: v.Incarnation})
	}
	return out
}

// lost returns the nodes that currently count as lost.
func (o *observer) lost() []string {
	return planner.World{Lives: o.lives(), Observation: o.view.observation()}.Lost()
}

// learn stores in memory what the reconcile loop has read from the nodes that are part of the mesh. It skips nodes that are lost,
// returning, fenced (Healer has disabled the subscriptions to them), replaced or not yet checked for lost transactions, because a
// different server may be answering under such a name.
func (o *observer) learn(w planner.World) {
	o.memory.updateRewound(w)
	if w.Readable() {
		for _, n := range w.Observation.Nodes {
			if takesPart(w, n.Name) {
				known := engine.MemoryOf(n)
				known.Applied = planner.AppliedOf(n.Name, o.before, w.Observation)
				if o.cfg.Commit == config.CommitQuorum {
					n = quorum.Widened(n, w.Observation)
				}
				known.Quorum = quorum.Remember(o.memory.node(n.Name).Quorum, n, w.Observation)
				known.Quorum.Waived = known.Quorum.Needed > 0 && w.Orders.QuorumWaived
				known.Quorum.MissedTables = o.facts.missTablesOf(n.Name, known.Quorum.Members) ||
					known.Quorum.Needed > 0 && o.facts.failsToRecord(n.Name)
				o.memory.learn(n.Name, known)
				o.memory.ends.read(n, w.Now)
			}
		}
	}
	o.before = w.Observation
	lives := map[string]detector.Prior{}
	for _, v := range o.detector.Verdicts() {
		lives[v.Node] = v.Prior()
	}
	o.memory.learnLives(lives)
	o.memory.learnProviders(o.engine.Providers())
	o.memory.learnFeeds(o.engine.Feeds())
	o.memory.learnFailures(o.engine.Failures())
}

// comparable returns the last observation, and the reason why rows cannot be compared now; empty if they can.
func (o *observer) comparable() (topology.Observation, string) {
	return o.whetherComparable(o.view.observation())
}

// comparableNow is like comparable, but observes the mesh again first.
func (o *observer) comparableNow(ctx context.Context) (topology.Observation, string) {
	return o.whetherComparable(o.observe(ctx))
}

// inMesh reports whether a node takes part in the mesh, according to the last observation.
func (o *observer) inMesh(node string) bool { return takesPart(o.last(), node) }

// comparisonPending reports whether a plan is about to repair rows that a background check would find different. A backlog
// does not count if background checks repair rows too, because both would choose the same version of each row.
func (o *observer) comparisonPending(w planner.World) bool {
	needsPlan := func(mark topology.Owed) bool {
		_, backlog := mark.Backlog()
		return w.ComparisonPending(mark.Node) && (!backlog || o.cfg.Verification.Repair != config.RepairRows)
	}
	return slices.ContainsFunc(w.Observation.Nodes, func(n topology.NodeState) bool { return slices.ContainsFunc(n.Owed, needsPlan) })
}

// yieldsToSchemaChange reports whether this kind of work has to wait for a schema change now.
func (o *observer) yieldsToSchemaChange(work schedule.Work) bool {
	return o.table.Yields(work, schedule.SchemaChange, o.table.SchemaChanging(), time.Now())
}

// whetherComparable returns obs, and the reason why background checks cannot compare rows now; empty if they can.
func (o *observer) whetherComparable(obs topology.Observation) (topology.Observation, string) {
	w := o.world(obs)
	yields := func(to schedule.Obstacle, present bool) bool {
		return o.table.Yields(schedule.BackgroundCheck, to, present, w.Now)
	}
	schemaChange := o.yieldsToSchemaChange(schedule.BackgroundCheck) // always asked, so that its timer stays up to date
	switch {
	case len(obs.Nodes) == 0 || !w.Readable():
		return obs, "some nodes cannot be queried"
	case yields(schedule.NodeOutOfMesh, slices.ContainsFunc(obs.Names(), func(node string) bool { return !takesPart(w, node) })),
		yields(schedule.PendingComparison, o.comparisonPending(w)):
		return obs, "a node has failed, has not rejoined yet, or still has to be compared with the others"
	case schemaChange:
		return obs, "a schema change is being replicated to all nodes"
	}
	// If the provider of a subscription is unknown, the comparison would leave a node out and wrongly report rows as equal on
	// all nodes.
	for _, to := range obs.Nodes {
		for _, from := range obs.Nodes {
			if sub, unknown := to.UnknownTo(from.Name); unknown {
				return obs, "the publisher of subscription " + sub.Name + " on " + to.Name + " is not known yet"
			}
		}
	}
	return obs, ""
}
