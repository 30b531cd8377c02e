package enginetest

import (
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/engine"
)

// Case is an engine with the details that the tests need.
type Case struct {
	// Mesh is localpg's name of the engine, New creates one that supports no other.
	Mesh string
	New  func(engine.Options) *engine.Engine
	// Plugin is the output plugin of recovery slots.
	Plugin string
	// Disable returns the statement with which somebody else disables a subscription.
	Disable func(name string) string
	// Nudge returns a statement that makes a subscription connect at once to a provider
	// that was restarted; nil if it does so by itself. It may end the worker.
	Nudge func(name string) string
	// Knows is a query for whether the server's catalogs have an entry of another node,
	// $1.
	Knows string
}

// schema is the schema of all meshes of the suite.
func schema() []string {
	return []string{"CREATE TABLE kv (k bigint PRIMARY KEY, v text)", pgtest.Audit}
}

// Run runs the tests for the engine, one after the other, on three meshes: one that they
// leave as it was, one on which a node goes back, and one that they break and repair.
func Run(t *testing.T, c Case) {
	t.Run("steady", func(t *testing.T) {
		t.Parallel()
		r := c.rig(t, pgtest.Mesh(t, localpg.Options{Engine: c.Mesh, Schema: schema()}))
		r.run("DiscoversTheWholeMesh", discovers)
		r.run("AuthorsAreKnown", authors)
		r.run("BarrierUnderLoad", barrier)
		r.run("SlotFromSeedToClone", slots)
		r.run("AdoptedSlot", adopts)
		r.run("DecodesByOrigin", decodes)
		r.run("ReadsOwnWrites", writes)
		r.run("ReadsHistory", readsHistory)
		r.run("LeavesDisabledSubscriptions", disabledByHand)
		r.run("RecognisesAServer", fenceWithoutIdentity)
	})
	t.Run("forked", func(t *testing.T) {
		t.Parallel()
		r := c.rig(t, pgtest.Mesh(t, localpg.Options{Engine: c.Mesh, Schema: schema()}))
		r.run("KeepsHistory", keepsHistory)
		r.run("LosesNothing", losesNothing)
		r.run("LosesWhatItReceived", losesReceived)
		r.run("LosesItsOwn", losesOwn)
		r.run("ProgressBeginsAnew", beginsAnew)
	})
	t.Run("shaky", func(t *testing.T) {
		t.Parallel()
		r := c.rig(t, pgtest.Mesh(t, localpg.Options{Engine: c.Mesh, Schema: schema(), Links: true}))
		r.run("FenceOfAHangingNode", hanging)
		r.run("FenceOfADeadNodeTwiceAndBack", dead)
		r.run("FenceSurvivesACrash", crashedFence)
		r.run("ProgressAfterACrash", crashedProgress)
		r.run("DropOfADeadNode", drops)
	})
}
