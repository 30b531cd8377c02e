package agent

import (
	"log/slog"
	"slices"
	"sync"

	"healer/config"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// env is what every part of an agent works with.
type env struct {
	cfg *config.Config
	// node is the name of the agent's node, or that of the witness.
	node    string
	witness bool
	log     *slog.Logger
	servers map[string]*postgres.Server
	engine  *engine.Engine
	// background has the goroutines that the agent waits for when it stops.
	background sync.WaitGroup
}

// peers are the other nodes.
func (e *env) peers() []string {
	return slices.DeleteFunc(e.cfg.Names(), func(n string) bool { return n == e.node })
}

// heldSlot is the recovery slot that is not moved beyond what the verifier has compared.
func (e *env) heldSlot() string {
	return topology.RecoverySlotName(e.servers[e.node].Database(), e.node, e.peers()[0])
}
