package api_test

import (
	"slices"
	"testing"

	"healer/api"
)

// One host with another key looks like a stopped agent. A stray packet while all agents are heard means nothing.
func TestAnotherGossipKeyIsNamed(t *testing.T) {
	s := healthy()
	s.Gossip.Refused = []api.GossipRefusal{{Reason: "wrong_key", Last: s.At, From: "10.0.0.2"}}
	if state, reasons := api.Assess(s); state != api.Healthy {
		t.Errorf("all agents are heard: %s, %q", state, reasons)
	}
	s.Gossip.Missing = []api.MissingAgent{{Name: "n2"}}
	const want = "gossip arrives from 10.0.0.2, but is not encrypted with the same key: install the same gossip.keys file on all hosts"
	if _, reasons := api.Assess(s); !slices.Contains(reasons, want) {
		t.Errorf("one is missing: %q", reasons)
	}
}
