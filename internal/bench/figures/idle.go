package figures

import (
	"fmt"
	"strings"
)

// Idle is the file of make bench-idle.
type Idle struct {
	Cases []IdleCluster `json:"cases"`
}

// IdleCluster is that of one cluster. All figures are for each node, without what the servers
// do by themselves.
type IdleCluster struct {
	Nodes      int     `json:"nodes"`
	Agent      float64 `json:"agent_cpu_pct"`
	Server     float64 `json:"server_cpu_pct"`
	Statements float64 `json:"statements_per_s"`
	Sessions   float64 `json:"sessions"`
	LogLines   float64 `json:"log_lines_per_min"`
	WAL        float64 `json:"wal_bytes_per_min"`
}

// Table has a row for each cluster.
func (r Idle) Table() string {
	var b strings.Builder
	b.WriteString("| nodes | agent, % of a core | its servers, % of a core | statements a second | sessions | log lines a minute | WAL a minute |\n|---|---|---|---|---|---|---|\n")
	for _, c := range r.Cases {
		fmt.Fprintf(&b, "| %d | %.1f | %.1f | %.1f | %.0f | %.1f | %.1f kB |\n", c.Nodes, c.Agent, c.Server, c.Statements, c.Sessions, c.LogLines, c.WAL/1000)
	}
	return b.String()
}
