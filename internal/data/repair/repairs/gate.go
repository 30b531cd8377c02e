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

// Gate is shared by all repairs of a process. It is safe for concurrent use.
type Gate struct {
	cfg     *config.Config
	engine  *engine.Engine
	servers map[string]*postgres.Server
	store   *saved.Store
	// agent is nil in a command.
	agent *Agent
	// histories are shared by the rounds of continuous and scheduled repair.
	histories histories
	announced announced

	// mu makes admitting a repair and adding it to tallies atomic.
	mu      sync.Mutex
	tallies map[scope]*tally
}

// Agent holds what the gate needs from the agent whose repairs it admits.
type Agent struct {
	Name string
	// DataDir is an absolute path.
	DataDir string
	// Orders returns what operators allow now.
	Orders func() planner.Orders
	// Control stores holds and approvals, so that they survive a restart and apply to all agents.
	Control *control.Store
	// Saved is called the first time that a repair saves a version which no earlier repair has saved. Held is called when a
	// repair starts to wait for approval.
	Saved func(topology.Repair)
	Held  func(topology.HeldRepair)
}

// ForCommand makes the gate of an operator's command.
func ForCommand(c *config.Config, e *engine.Engine, servers map[string]*postgres.Server) *Gate {
	return &Gate{cfg: c, engine: e, servers: servers, store: storeIn(UserDir(c.Cluster), c)}
}

// ForAgent returns the Gate that admits an agent's repairs, and saves the replaced rows in the agent's data directory.
func ForAgent(c *config.Config, e *engine.Engine, servers map[string]*postgres.Server, a Agent) *Gate {
	return &Gate{cfg: c, engine: e, servers: servers, store: storeIn(AgentDir(a.DataDir), c), agent: &a, tallies: map[scope]*tally{}}
}

func storeIn(dir string, c *config.Config) *saved.Store {
	return &saved.Store{Dir: dir, Keep: c.Repairs.Keep, MaxBytes: c.Repairs.MaxBytes}
}

// Store returns the store in which the gate's repairs save rows.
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
