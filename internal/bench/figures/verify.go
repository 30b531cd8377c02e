package figures

import (
	"fmt"
	"strings"
)

// Verify is a file of make bench-verify.
type Verify struct {
	Cases []Comparison `json:"cases,omitempty"`
	Jobs  []Batch      `json:"jobs,omitempty"`
}

// Comparison is the result of one case.
type Comparison struct {
	Name   string  `json:"name"`
	Rows   int     `json:"rows"`
	Healer float64 `json:"healer_s"`
	Peer   float64 `json:"peer_s,omitempty"`
	// Ratio is how many times as long the peer takes.
	Ratio float64 `json:"ratio,omitempty"`
	// Memory is the peak of Healer's memory, in MB.
	Memory float64 `json:"healer_mb,omitempty"`
	// FoundAfter is, for a row that drifts apart beside hands-off agents, how long it takes to be repaired. With is
	// what each node costs under load with them, Without what it costs without agents. More is by how many percent
	// a transaction is dearer with them.
	FoundAfter float64 `json:"found_after_s,omitempty"`
	Without    Cost    `json:"without,omitzero"`
	With       Cost    `json:"with,omitzero"`
	More       float64 `json:"more_pct,omitempty"`
}

// Cost is the processor time of a node, in percent of a core.
type Cost struct {
	// Mesh is that of clients' sessions, replication and the server's own processes, Server that of the processes
	// that serve agents.
	Mesh   float64 `json:"mesh_cpu_pct"`
	Agent  float64 `json:"agent_cpu_pct"`
	Server float64 `json:"server_cpu_pct"`
	// Rate is how many transactions a second each node has written meanwhile.
	Rate float64 `json:"transactions_per_s"`
}

// Total is that of all processes.
func (c Cost) Total() float64 { return c.Mesh + c.Agent + c.Server }

// share is what agents and their sessions take, in percent of what the mesh takes meanwhile.
func (c Cost) share() float64 { return 100 * (c.Agent + c.Server) / c.Mesh }

// Batch is what a job takes, from its beginning until all nodes have its rows, have compared them, and are vacuumed.
type Batch struct {
	Name string `json:"name"`
	// Without and With are the seconds of processor time of all servers and agents.
	Without float64 `json:"without_cpu_s"`
	With    float64 `json:"with_cpu_s"`
	// Proven is how long after the last node has applied the rows they are compared.
	Proven float64 `json:"proven_after_s"`
	// Reasons are all for which some agent's status was not healthy.
	Reasons []string `json:"reasons"`
	// Memory is the highest peak of an agent's resident memory, in MiB.
	Memory float64 `json:"agent_mib"`
}

// WholeTable has the comparisons of whole tables.
func (v Verify) WholeTable() string {
	return table("| rows | case | Healer s | ACE s | ratio | Healer's memory, MB |\n|---:|---|---:|---:|---:|---:|\n", rowsOf(v.Cases, wholeRow))
}

// LoadTable has what agents cost while all nodes write.
func (v Verify) LoadTable() string {
	return table("| rows | transactions a second on each node | a row that drifts apart is repaired after s | without agents | with them: mesh + agent + its sessions | share | more |\n"+
		"|---:|---:|---:|---:|---:|---:|---:|\n", rowsOf(v.Cases, loadRow))
}

// JobTable has what they cost beside a batch job.
func (v Verify) JobTable() string {
	return table("| one node writes | processor s without agents | with them | ratio | compared, s after it was applied | status | an agent's peak memory, MiB |\n"+
		"|---|---:|---:|---:|---:|---|---:|\n", rowsOf(v.Jobs, jobRow))
}

func rowsOf[T any](results []T, row func(T) string) string {
	var b strings.Builder
	for _, r := range results {
		b.WriteString(row(r))
	}
	return b.String()
}

func wholeRow(r Comparison) string {
	if r.FoundAfter > 0 {
		return ""
	}
	return fmt.Sprintf("| %d | %s | %.2f | %.2f | %.1f | %.0f |\n", r.Rows, r.Name, r.Healer, r.Peer, r.Ratio, r.Memory)
}

func loadRow(r Comparison) string {
	if r.FoundAfter == 0 {
		return ""
	}
	return fmt.Sprintf("| %d | %.0f | %.1f | %.1f | %.1f + %.1f + %.1f | %.1f %% | %.1f %% |\n", r.Rows, min(r.Without.Rate, r.With.Rate), r.FoundAfter,
		r.Without.Total(), r.With.Mesh, r.With.Agent, r.With.Server, r.With.share(), r.More)
}

func jobRow(r Batch) string {
	status := "healthy"
	if len(r.Reasons) > 0 {
		status = r.Reasons[0]
	}
	return fmt.Sprintf("| %s | %.1f | %.1f | %.2f | %.0f | %s | %.0f |\n", r.Name, r.Without, r.With, r.With/r.Without, r.Proven, status, r.Memory)
}
