package reach

import "healer/internal/workflow"

// Env is what the command of that name runs plans with. It publishes nothing.
func (c *Cluster) Env(name string) workflow.Env {
	return workflow.Env{Config: c.Config, Engine: c.Engine, Servers: c.Servers, Repairs: c.Repairs, Name: name}
}
