package main

import (
	"context"

	"healer/detector"
)

// noGossip is the gossip of an agent that is alone.
type noGossip struct{}

var _ detector.Gossip = noGossip{}

// Start implements detector.Gossip.
func (noGossip) Start(context.Context, detector.Inbox) error { return nil }

// Send implements detector.Gossip.
func (noGossip) Send([]detector.Evidence, bool) {}

// Tell implements detector.Gossip.
func (noGossip) Tell(context.Context, string, []detector.Evidence) error { return nil }

// Agents implements detector.Gossip.
func (noGossip) Agents() []string { return []string{"n1"} }

// Stop implements detector.Gossip.
func (noGossip) Stop(context.Context, []detector.Evidence) error { return nil }
