package quorum

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"healer/internal/rules/term"
	"healer/topology"
)

// NativeOnly is the reason why Healer does not manage the setting when an extension does the replication.
const NativeOnly = "quorum commit requires PostgreSQL's built-in logical replication"

// link is a peer that can confirm a node's commits.
type link struct {
	peer string
	// slot is empty if the peer has none, or nobody knows which it is.
	slot topology.Slot
	// application is the peer's application_name. If the peer is unreachable, the slot's name is used and guessed is set.
	application string
	guessed     bool
}

// links returns a link for each peer in the node's mesh, in the order of the nodes. Only a subscriber can tell whose a slot is, so an
// agent that has lost its data directory finds no slot of a peer that is down. That peer still counts for a majority.
func links(n topology.NodeState, obs topology.Observation) []link {
	out := make([]link, 0, len(obs.Nodes))
	for _, peer := range obs.Nodes {
		slot, has := n.Slot(topology.SlotMesh, peer.Name, "")
		if !has && !maySubscribe(n, peer.Name) {
			continue
		}
		sub, reads := peer.From(n.Name)
		application := cmp.Or(sub.Application, sub.Name, slot.Name)
		if application == "" {
			application = topology.MeshSlotName(n.Database, n.Name, peer.Name)
		}
		out = append(out, link{peer: peer.Name, slot: slot, application: application, guessed: !reads})
	}
	return out
}

func maySubscribe(n topology.NodeState, provider string) bool {
	_, reads := n.From(provider)
	_, unknown := n.UnknownTo(provider)
	return reads || unknown
}

// Strangers returns the names in a node's setting that match no subscription of the mesh, such as those of physical standbys.
func Strangers(n topology.NodeState, obs topology.Observation) []string {
	return ByNode(n.StandbyNames).strangers(links(n, obs))
}

func (n Names) strangers(all []link) []string {
	return slices.DeleteFunc(slices.Clone(n.List), func(name string) bool {
		return name == nobody || slices.ContainsFunc(all, func(l link) bool { return matches(name, l.application) })
	})
}

// Counts reports whether a peer's confirmation counts for the commits of a node.
func Counts(n topology.NodeState, peer string, obs topology.Observation) bool {
	return slices.ContainsFunc(links(n, obs), func(l link) bool { return l.peer == peer && ByNode(n.StandbyNames).has(l.application) })
}

// ListsMesh reports whether a node's setting lists at least one subscription of the mesh.
func ListsMesh(n topology.NodeState, obs topology.Observation) bool {
	return slices.ContainsFunc(obs.Names(), func(peer string) bool { return Counts(n, peer, obs) })
}

// Of returns how many of which peers are guaranteed to have the node's acknowledged commits; the zero value if none is. Each of
// the Strangers can confirm a commit in place of a peer, and so lowers the number. But if a peer is unreachable, so that its
// application_name is unknown, one such name is assumed to be that peer's.
func Of(n topology.NodeState, obs topology.Observation) (q topology.Quorum) {
	names, all := ByNode(n.StandbyNames), links(n, obs)
	strangers := len(names.strangers(all))
	for _, l := range all {
		known := names.has(l.application)
		if !known && l.guessed && strangers > 0 {
			known, strangers = true, strangers-1
		}
		if known {
			q.Members = append(q.Members, l.peer)
		}
	}
	q.Needed = min(names.Needed-strangers, len(q.Members))
	if q.Needed <= 0 {
		return topology.Quorum{}
	}
	return q
}

// Remember returns the quorum to store for a node, for use once the node is lost. was is the value stored before. After the list
// changes, it guarantees nothing about earlier commits until enough of its members have caught up with them.
func Remember(was topology.Quorum, n topology.NodeState, obs topology.Observation) topology.Quorum {
	q := Of(n, obs)
	q.Since = was.Since
	if was.Waived || was.Needed != q.Needed || !slices.Equal(was.Members, q.Members) {
		q.Since = n.Flushed
	}
	behind := slices.DeleteFunc(slices.Clone(q.Members), func(peer string) bool {
		slot, _ := n.Slot(topology.SlotMesh, peer, "")
		return slot.Confirmed >= q.Since
	})
	if len(q.Members)-len(behind) >= q.Needed {
		q.Since = 0
	}
	return q
}

// caughtUp reports whether a reachable member has the commits that the lost node made before its current list was set.
func caughtUp(q topology.Quorum, lost string, obs topology.Observation) bool {
	return q.Since == 0 || slices.ContainsFunc(q.Members, func(name string) bool {
		n, _ := obs.Node(name)
		sub, _ := n.From(lost)
		return sub.Progress >= q.Since && !obs.Rebuilding(name)
	})
}

// Wanted returns the setting under which the node and the confirming peers together form a majority. A peer that is being rebuilt
// does not count, because it has no complete copy yet.
func Wanted(n topology.NodeState, obs topology.Observation) Names {
	return wantedWithout(n, obs, func(link) bool { return false })
}

func wantedWithout(n topology.NodeState, obs topology.Observation, leftOut func(link) bool) (names Names) {
	listed, all := ByNode(n.StandbyNames), links(n, obs)
	strangers, peers := listed.strangers(all), 0
	for _, l := range all {
		if obs.Rebuilding(l.peer) {
			continue
		}
		name := l.application
		if l.guessed && len(strangers) > 0 && !slices.Contains(listed.List, name) { // keep the name under which it was listed
			name, strangers = strangers[0], strangers[1:]
		}
		peers++
		if !leftOut(l) && !slices.Contains(names.List, name) {
			names.List = append(names.List, name)
		}
	}
	names.Needed = confirmersAmong(peers)
	return names
}

// confirmersAmong returns how many of a node's peers make a majority together with it.
func confirmersAmong(peers int) int { return (peers + 1) / 2 }

// Majority returns the quorum that commit: quorum gives a lost node, as a survivor knows the mesh. It depends on no
// list, because a waiver empties those, and a node that is being rebuilt may have confirmed commits before it left them.
func Majority(survivor topology.NodeState, lost string, obs topology.Observation) topology.Quorum {
	members := []string{survivor.Name}
	for _, l := range links(survivor, obs) {
		if l.peer != lost {
			members = append(members, l.peer)
		}
	}
	return topology.Quorum{Needed: confirmersAmong(len(members)), Members: members}
}

// Unread returns the members that must still be read because they may be the only ones with an acknowledged commit of the lost
// node. It returns none if the members already read are enough. A member counts as read once its subscription to the lost node is
// disabled and applies nothing, and its agent has no store left: it then cannot confirm anything more, and has all that it has confirmed.
func Unread(q topology.Quorum, lost string, obs topology.Observation) []string {
	unread := slices.DeleteFunc(slices.Clone(q.Members), func(name string) bool {
		n, _ := obs.Node(name)
		sub, reads := n.From(lost)
		_, fenced := n.FenceOf(lost)
		return n.Reachable && !n.InRecovery && !obs.Rebuilding(name) && reads && fenced && !sub.Enabled && sub.Worker != topology.WorkerBusy && len(sub.Stores) == 0
	})
	if len(unread) < q.Needed && caughtUp(q, lost, obs) {
		return nil
	}
	return unread
}

// Kept reports whether every commit that a lost node has acknowledged is on one of the survivors.
func Kept(q topology.Quorum, lost string, obs topology.Observation) bool {
	return Received(q, lost, obs) && !q.MissedTables && !slices.ContainsFunc(obs.Nodes, term.Overtaken)
}

// Received is Kept, except that a survivor may have skipped some changes of those commits.
func Received(q topology.Quorum, lost string, obs topology.Observation) bool {
	return q.Needed > 0 && !q.Waived && caughtUp(q, lost, obs) && len(Unread(q, lost, obs)) == 0
}

// Wait is what the successor of a lost node must wait for.
type Wait struct {
	// Why is empty if there is nothing.
	Why string
	// Rebuild is set if nothing but the end of a rebuild is missing.
	Rebuild bool
}

// Awaited describes the nodes that the successor of a lost node must wait for. last is the lost node's
// quorum when it was last seen. The setting may have changed since, so each survivor's quorum is also checked as if it were the
// lost node's.
func Awaited(last topology.Quorum, lost string, obs topology.Observation) Wait {
	candidates := []topology.Quorum{last}
	for _, n := range obs.Nodes {
		if q := Of(n, obs); n.Name != lost && slices.Contains(q.Members, lost) {
			q.Members[slices.Index(q.Members, lost)] = n.Name
			candidates = append(candidates, q)
		}
	}
	for _, q := range candidates {
		if unread := Unread(q, lost, obs); len(unread) > 0 {
			slices.Sort(unread)
			if !slices.ContainsFunc(unread, func(name string) bool { return !obs.Barred(name, topology.BarRebuild) }) {
				why := fmt.Sprintf("the rebuild of %s must end first, because a successor of %s needs a majority", strings.Join(unread, ", "), lost)
				return Wait{Why: why, Rebuild: true}
			}
			return Wait{Why: fmt.Sprintf("commits that %s acknowledged may exist only on %s; "+
				"Healer must first reach %d of those nodes and disable the subscription to %[1]s there%[4]s",
				lost, strings.Join(unread, ", "), max(len(unread)-q.Needed+1, 1), unapplied(unread, lost, obs))}
		}
	}
	return Wait{}
}

// Lacking explains why a node's commits are waiting for confirmation; empty if they are not. A restarting apply worker, or a link
// whose changes Healer briefly applies itself, does not count. failed are the nodes that have been declared lost.
func Lacking(n topology.NodeState, obs topology.Observation, flows topology.Flows, failed []string) string {
	return lacking(n, obs, flows, failed, func(string) string { return "" })
}

// lacking is Lacking with a further reason why a peer does not confirm.
func lacking(n topology.NodeState, obs topology.Observation, flows topology.Flows, failed []string, whyNot func(peer string) string) string {
	q := Of(n, obs)
	var missing []string
	receivers := 0
	for _, l := range links(n, obs) {
		peer, _ := obs.Node(l.peer)
		sub, _ := peer.From(n.Name)
		flow, _ := flows.Of(n.Name, l.peer)
		if peer.Reachable && Receives(n, l.peer) && whyNot(l.peer) == "" {
			receivers++
		}
		switch {
		case !slices.Contains(q.Members, l.peer):
		case !peer.Reachable && (!l.slot.Active || slices.Contains(failed, l.peer)):
			missing = append(missing, l.peer+" is down")
		case whyNot(l.peer) != "":
			missing = append(missing, whyNot(l.peer))
		case l.slot.Name == "":
			missing = append(missing, l.peer+" has no replication slot")
		case flow.State.Stopped():
			missing = append(missing, "replication to "+l.peer+" has stopped")
		case !l.guessed && !sub.Enabled && (!sub.TakenOver() || sub.Relayed()):
			missing = append(missing, "the subscription of "+l.peer+" is disabled")
		}
	}
	if subscriptions := len(q.Members) - len(missing); subscriptions >= q.Needed || subscriptions+receivers >= 2*q.Needed-1 {
		return ""
	}
	return fmt.Sprintf("its commits need confirmation from %d of %s, but %s", q.Needed, strings.Join(q.Members, ", "), strings.Join(missing, " and "))
}
