package engine

import (
	"maps"

	"healer/topology"
)

// recordFeeds records which slot on each provider serves the node. A slot is remembered until the node reads from that provider
// through another one, because an empty replacement server does not know which slots the old one left behind.
func (e *Engine) recordFeeds(node string, subs []topology.Subscription) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, s := range subs {
		if s.Slot != "" {
			maps.DeleteFunc(e.feeds[s.Provider], func(_, to string) bool { return to == node })
		}
	}
	for _, s := range subs {
		if s.Provider == "" || s.Slot == "" {
			continue
		}
		if e.feeds[s.Provider] == nil {
			e.feeds[s.Provider] = make(map[string]string)
		}
		e.feeds[s.Provider][s.Slot] = node
		e.subscribed[Pair{From: s.Provider, To: node}] = s.Publications
	}
}

// Feeds returns the subscriber of each slot, by provider and slot name. Pass it to New after a restart: once a subscriber is
// lost, no other node has this information.
func (e *Engine) Feeds() map[string]map[string]string {
	e.mu.Lock()
	defer e.mu.Unlock()
	out := make(map[string]map[string]string, len(e.feeds))
	for provider, slots := range e.feeds {
		out[provider] = maps.Clone(slots)
	}
	return out
}

// classify sets the kind of each slot. A slot whose subscription is not known yet is
// foreign.
func (e *Engine) classify(node string, slots []topology.Slot) {
	known := e.slotNames(node)
	e.mu.Lock()
	defer e.mu.Unlock()
	for i := range slots {
		s := &slots[i]
		s.Kind, s.To, s.Origin = topology.SlotForeign, "", ""
		if own, ok := known[s.Name]; ok {
			s.Kind, s.To, s.Origin = own.Kind, own.To, own.Origin
		} else if to, ok := e.feeds[node][s.Name]; ok {
			s.Kind, s.To = topology.SlotMesh, to
		}
	}
}

// slotNames returns every name that a slot of Healer's may have on the node.
func (e *Engine) slotNames(node string) map[string]topology.Slot {
	names := make(map[string]topology.Slot)
	s, ok := e.servers[node]
	if !ok {
		return names
	}
	db := s.Database()
	names[topology.HistorySlotName(db, node)] = topology.Slot{Kind: topology.SlotHistory}
	for _, to := range e.names {
		if to == node {
			continue
		}
		names[topology.RecoverySlotName(db, node, to)] = topology.Slot{Kind: topology.SlotRecovery, To: to}
		names[topology.SeedSlotName(db, node, to)] = topology.Slot{Kind: topology.SlotSeed, To: to}
		names[topology.MeshSlotName(db, node, to)] = topology.Slot{Kind: topology.SlotMesh, To: to}
		for _, origin := range e.names {
			if origin != node && origin != to {
				names[topology.CloneSlotName(db, node, to, origin)] = topology.Slot{Kind: topology.SlotClone, To: to, Origin: origin}
			}
		}
	}
	return names
}
