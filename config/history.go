package config

import (
	"time"

	"healer/topology"
)

// History is how much of its log each node keeps as evidence for repairs.
type History struct {
	// Keep is how far back it reaches; default 1h. With 0 none is kept.
	Keep time.Duration
	// MaxBytes is the WAL that it may take, which comes before Keep; default 256MiB.
	MaxBytes int64
}

// Waives reports whether the finding is about a history that is not wanted.
func (h History) Waives(f topology.Finding) bool {
	return h.Keep == 0 && f.Code == topology.FindingHistoryRoom
}

func history(h *History) func(value) {
	return func(v value) {
		v.mapping([]field{
			{name: "keep", read: duration(&h.Keep, 0, 30*24*time.Hour)},
			{name: "max_bytes", read: size(&h.MaxBytes)},
		})
	}
}
