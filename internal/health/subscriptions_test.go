package health

import (
	"strings"
	"testing"

	"healer/topology"
)

// mesh is n1, n2 and n3, which read from one another.
func mesh() topology.Observation {
	obs := topology.Observation{Cluster: "app"}
	names := []string{"n1", "n2", "n3"}
	for _, name := range names {
		n := topology.NodeState{Name: name, Reachable: true, Version: 180004}
		for _, peer := range names {
			if peer != name {
				n.Subscriptions = append(n.Subscriptions, topology.Subscription{
					Name: name + "_from_" + peer, Provider: peer, Enabled: true, Slot: name + "_from_" + peer, Publications: []string{"mesh"},
				})
				n.Slots = append(n.Slots, topology.Slot{Name: peer + "_from_" + name, Kind: topology.SlotMesh, To: peer, Active: true})
			}
		}
		obs.Nodes = append(obs.Nodes, n)
	}
	return obs
}

// drop drops the subscription of n3 to n1.
func drop(obs topology.Observation) {
	obs.Nodes[2].Subscriptions = obs.Nodes[2].Subscriptions[1:]
	obs.Nodes[0].Slots[1].Active = false
}

func TestSubscriptions(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		spoil  func(obs topology.Observation)
		code   string
		remedy string
	}{
		"all is well": {func(topology.Observation) {}, "", ""},
		"dropped": {
			drop, topology.FindingLinkMissing,
			`on n1: SELECT pg_drop_replication_slot('n3_from_n1'); on n3, with the subconninfo of "n2_from_n1" on n2: ` +
				`CREATE SUBSCRIPTION "n3_from_n1" CONNECTION '...' PUBLICATION "mesh" WITH (origin = none, streaming = off, copy_data = false); ` +
				`then, for the changes that n3 has missed: healer verify --repair --dry-run --source n1`,
		},
		"dropped where an extension replicates": {func(obs topology.Observation) {
			drop(obs)
			obs.Nodes[2].Engine = "pglogical"
		}, topology.FindingLinkMissing, "pglogical.create_subscription"},
		"dropped behind a fence": {func(obs topology.Observation) {
			drop(obs)
			obs.Nodes[2].Fences = []topology.Fence{{Origin: "n1"}}
		}, "", ""},
		"disabled by a fence": {func(obs topology.Observation) {
			obs.Nodes[2].Subscriptions[0].Enabled = false
			obs.Nodes[2].Fences = []topology.Fence{{Origin: "n1", Subscription: "n3_from_n1"}}
		}, "", ""},
		"just being read": {func(obs topology.Observation) {
			obs.Nodes[2].Subscriptions[0].Provider = ""
		}, topology.FindingLinkUnknown, "start the publisher"},
		"one more, from elsewhere": {func(obs topology.Observation) {
			obs.Nodes[2].Subscriptions = append(obs.Nodes[2].Subscriptions, topology.Subscription{Name: "other", Enabled: true})
		}, "", ""},
		"being rebuilt": {func(obs topology.Observation) {
			drop(obs)
			obs.Nodes[1].Bars = []topology.Bar{{Node: "n3", Reason: topology.BarRebuild}}
		}, "", ""},
		"not read": {func(obs topology.Observation) {
			obs.Nodes[2] = topology.NodeState{Name: "n3", Problem: "refused"}
		}, "", ""},
		"its subscriptions not read": {func(obs topology.Observation) {
			obs.Nodes[2].Subscriptions = nil
			obs.Nodes[2].Findings = []topology.Finding{{Code: "engine_unread", Blocking: true}}
		}, "", ""},
	} {
		obs := mesh()
		c.spoil(obs)
		f := observed(obs.Nodes...)
		got := subscriptions(f, obs.Nodes[2])
		if wrong := c.code != ""; wrong != (len(got) > 0) || wrong && (len(got) > 1 || got[0].Code != c.code || !strings.Contains(got[0].Remedy, c.remedy) || got[0].Unready) {
			t.Errorf("%s: %+v", name, got)
		}
		if got := subscriptions(f, obs.Nodes[0]); len(got) > 0 {
			t.Errorf("%s: n1 reads from all: %+v", name, got)
		}
	}
}
