package history

// Usage is what the agent of a node uses at one time.
type Usage struct {
	Node string `json:"node"`
	// UptimeS is for how many seconds its process has run, MemoryBytes the resident memory of that.
	UptimeS     int64 `json:"uptime_s"`
	MemoryBytes int64 `json:"memory_bytes"`
	Goroutines  int64 `json:"goroutines"`
	// Sessions are those of all agents on the node's server.
	Sessions int64 `json:"sessions"`
	// DiskBytes is the size of its data directory, SlotBytes the WAL that slots hold back on the server.
	DiskBytes int64 `json:"disk_bytes"`
	SlotBytes int64 `json:"slot_bytes"`
}
