package figures

import "fmt"

// Idle is the file of make bench-idle.
type Idle struct {
	Cases []IdleCluster `json:"cases"`
}

// IdleCluster is that of one cluster. All figures are for each node.
type IdleCluster struct {
	Nodes      int     `json:"nodes"`
	Agent      float64 `json:"agent_cpu_pct"`
	Memory     float64 `json:"agent_mib,omitempty"`
	Server     float64 `json:"server_cpu_pct"`
	Statements float64 `json:"statements_per_s"`
	Sessions   float64 `json:"sessions"`
	LogLines   float64 `json:"log_lines_per_min"`
	WAL        float64 `json:"wal_bytes_per_min"`
}

// Table has a row for each cluster.
func (r Idle) Table() string {
	const head = "| nodes | agent, % of a core | its memory, MiB | server, % of a core | statements a second " +
		"| sessions | log lines a minute | WAL a minute, kB |\n|---:|---:|---:|---:|---:|---:|---:|---:|\n"
	return table(head, rowsOf(r.Cases, func(c IdleCluster) string {
		return fmt.Sprintf("| %d | %.1f | %s | %.1f | %.1f | %.0f | %.1f | %.1f |\n",
			c.Nodes, c.Agent, ifMeasured(c.Memory), c.Server, c.Statements, c.Sessions, c.LogLines, c.WAL/1000)
	}))
}
