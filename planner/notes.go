package planner

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"healer/topology"
)

// Notes are what one pass of the agent's loop keeps for the next: since when certain conditions have held, and which plans have
// failed. No plan depends on them alone, so an agent that has lost them can continue.
type Notes struct {
	// Silent has, for each unreachable node that is not declared lost, when it stopped answering.
	Silent map[string]time.Time
	// States are the nodes' states in the last pass of the agent's loop. Back is when each node last rejoined.
	States map[string]State
	Back   map[string]time.Time
	// Fenced has, for each node, the fences of the survivors that were fenced off from it in the last pass and had no apply
	// worker left. A survivor is fenced off from a node if Healer has disabled its subscription to that node; the fence is the
	// record of that on its server.
	Fenced map[string]map[string]topology.Fence
	// Sighted has, for each returned node and each survivor that was fenced off from it, what was first read from the node after
	// its return.
	Sighted map[string]map[string]Sighting
	// Lost are the nodes that were lost in the last pass.
	Lost     []string
	Attempts Attempts
	// LostSince is when each node in Lost was first seen as lost.
	LostSince map[string]time.Time
	// Bare has, for each node that answers but has no subscriptions, when that began.
	Bare map[string]time.Time
	// Resumes holds the back-off of the attempts to enable subscriptions that an extension has disabled after an error; see
	// Resumption.
	Resumes Attempts
}

// after returns the notes updated with what this pass has found.
func (n Notes) after(w World) Notes {
	lost := w.Lost()
	out := Notes{
		Silent: map[string]time.Time{}, States: map[string]State{}, Back: maps.Clone(n.Back),
		Fenced: map[string]map[string]topology.Fence{}, Sighted: maps.Clone(n.Sighted), Lost: lost, Attempts: maps.Clone(n.Attempts),
		LostSince: map[string]time.Time{}, Bare: map[string]time.Time{}, Resumes: Attempts{},
	}
	maps.Copy(out.Resumes, n.Resumes)
	for _, node := range lost {
		out.LostSince[node] = cmp.Or(n.LostSince[node], w.Now)
	}
	if out.Back == nil {
		out.Back = map[string]time.Time{}
	}
	if out.Sighted == nil {
		out.Sighted = map[string]map[string]Sighting{}
	}
	if out.Attempts == nil || w.Orders.Retry || !slices.Equal(lost, n.Lost) { // a node that is back may have what a recovery lacked
		out.Attempts = Attempts{}
	}
	for _, node := range w.Observation.Nodes {
		if !node.Reachable && !slices.Contains(lost, node.Name) {
			out.Silent[node.Name] = w.Now
			if since, was := n.Silent[node.Name]; was {
				out.Silent[node.Name] = since
			}
		}
		if node.Reachable && len(node.Subscriptions) == 0 {
			out.Bare[node.Name] = cmp.Or(n.Bare[node.Name], w.Now)
		}
		out.States[node.Name] = w.State(node.Name)
		if n.States[node.Name] == StateReturning && out.States[node.Name] == StateUp {
			out.Back[node.Name] = w.Now
		}
		out.Fenced[node.Name] = fencedOff(node.Name, w.Observation)
		if seen := n.firstReadings(w, node, out.Fenced[node.Name]); seen != nil {
			out.Sighted[node.Name] = seen
		}
	}
	return out
}

// fencedOff returns the fences of the readable survivors that are fenced off from the node and have no apply worker left.
func fencedOff(node string, obs topology.Observation) map[string]topology.Fence {
	out := map[string]topology.Fence{}
	for _, n := range obs.Nodes {
		sub, reads := n.From(node)
		fence, fenced := n.FenceOf(node)
		if n.Name != node && reads && fenced && !sub.Enabled && sub.Worker == topology.WorkerNone {
			out[n.Name] = fence
		}
	}
	return out
}

// firstReadings records the end of a returned node's WAL, as first read while a survivor was fenced off from it. Nobody reads
// from that survivor's slot during the fence, so a slot that is later found beyond this LSN was recreated or moved. It returns
// nil if there is nothing new.
//   - The fence must be known from the previous pass of the agent's loop, because the nodes of one observation are read in
//     parallel.
//   - A missing slot is recorded at once, because a recreated slot would start after transactions that the survivor lacks.
//   - A recorded LSN is valid for one fence only, because the slot advances once the fence is removed.
//   - Nothing is recorded for a different server, or for one restored to an older state.
func (n Notes) firstReadings(w World, node topology.NodeState, fenced map[string]topology.Fence) map[string]Sighting {
	state, was := w.State(node.Name), w.Memory[node.Name]
	same := node.Reachable && !node.InRecovery && (!was.Identity.Known() || node.Identity.SystemID == was.Identity.SystemID) && node.Flushed >= was.Flushed
	if state != StateReturning && state != StateUp || !same {
		return nil
	}
	var out map[string]Sighting
	for survivor, fence := range fenced {
		now := Sighting{
			Mark: fence.Mark, Made: fence.Made, End: node.Flushed, System: node.Identity.SystemID,
			SlotGone: !hasSlotFor(node, survivor, w.Observation),
		}
		old, had := n.Sighted[node.Name][survivor]
		known := had && old.Behind(fence) && old.of(node.Identity) && old.End <= now.End && (old.SlotGone || !now.SlotGone)
		if known || n.Fenced[node.Name][survivor] != fence && !now.SlotGone {
			continue
		}
		if out == nil {
			out = maps.Clone(n.Sighted[node.Name])
		}
		if out == nil {
			out = map[string]Sighting{}
		}
		out[survivor] = now
	}
	return out
}

// hasSlotFor reports whether the slot from which the survivor's subscription reads is there.
func hasSlotFor(node topology.NodeState, survivor string, obs topology.Observation) bool {
	n, _ := obs.Node(survivor)
	sub, _ := n.From(node.Name)
	_, there := slotFor(node, sub, survivor)
	return there
}

// silentAfter is how long a node that is not judged lost may fail to answer before the others are
// healed without it.
const silentAfter = 10 * time.Second

// complete adds to a trigger the facts that take several passes to establish. If the node is lost again within hold of its
// rejoin, its recovery has to wait.
func (n Notes) complete(t Trigger, hold time.Duration, now time.Time) Trigger {
	for node, since := range n.Silent {
		if now.Sub(since) >= silentAfter {
			t.Silent = append(t.Silent, node)
		}
	}
	slices.Sort(t.Silent)
	t.Sighted = n.Sighted[t.Node]
	if back, was := n.Back[t.Node]; was && hold > 0 && now.Before(back.Add(hold)) {
		t.Held = back.Add(hold).UTC().Format(time.TimeOnly) + " UTC"
	}
	return t
}
