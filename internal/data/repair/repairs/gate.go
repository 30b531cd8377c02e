package repairs

import (
	"os"
	"path/filepath"
	"sync"

	"healer/config"
	"healer/control"
	"healer/internal/data/repair/repairs/saved"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Gate is what all repairs of a process pass. It is safe for concurrent use.
type Gate struct {
	cfg     *config.Config
	engine  *engine.Engine
	servers map[string]*postgres.Server
	store   *saved.Store
	// agent is nil in a command.
	agent *Agent
	// histories are those of continuous and scheduled repair.
	histories histories
	announced announced

	// mu makes a decision and its count one step.
	mu      sync.Mutex
	tallies map[scope]*tally
}

// Agent is what the gate needs of the agent whose repairs it admits.
type Agent struct {
	Name string
	// DataDir is an absolute path.
	DataDir string
	// Orders returns what operators allow now.
	Orders func() planner.Orders
	// Control has holds and approvals, so that they last over a restart and bind all agents.
	Control *control.Store
	// Saved is called when a repair has saved its first versions that no earlier one has, Held when one begins to wait.
	Saved func(topology.Repair)
	Held  func(topology.HeldRepair)
}

// ForCommand makes the gate of an operator's command.
func ForCommand(c *config.Config, e *engine.Engine, servers map[string]*postgres.Server) *Gate {
	return &Gate{cfg: c, engine: e, servers: servers, store: storeIn(UserDir(c.Cluster), c)}
}

// ForAgent makes the gate of an agent.
func ForAgent(c *config.Config, e *engine.Engine, servers map[string]*postgres.Server, a Agent) *Gate {
	return &Gate{cfg: c, engine: e, servers: servers, store: storeIn(AgentDir(a.DataDir), c), agent: &a, tallies: map[scope]*tally{}}
}

func storeIn(dir string, c *config.Config) *saved.Store {
	return &saved.Store{Dir: dir, Keep: c.Repairs.Keep, MaxBytes: c.Repairs.MaxBytes}
}

// Store has what the gate's repairs have saved.
func (g *Gate) Store() *saved.Store { return g.store }

// AgentDir is where the agent with that data directory saves rows.
func AgentDir(dataDir string) string { return filepath.Join(dataDir, "repairs") }

// UserDir is where this user's commands save rows of a cluster; empty if the user has no home.
func UserDir(cluster string) string {
	state := os.Getenv("XDG_STATE_HOME")
	if !filepath.IsAbs(state) {
		home, err := os.UserHomeDir()
		if err != nil {
			return ""
		}
		state = filepath.Join(home, ".local", "state")
	}
	return filepath.Join(state, "healer", cluster, "repairs")
}
