package config

import "time"

// Repairs limits what agents may replace by themselves, and how much of it is kept for an undo.
type Repairs struct {
	// HoldAbovePercent is the share of a table's rows that an agent may overwrite or delete without
	// approval; default 25. With 100 there is no limit.
	HoldAbovePercent int
	// Keep is how long replaced versions of rows are kept; default 30 days.
	Keep time.Duration
	// MaxBytes limits them in each directory; default 1GiB. Then no more rows are replaced.
	MaxBytes int64
}

func repairs(r *Repairs) func(value) {
	return func(v value) {
		v.mapping([]field{
			{name: "hold_above_percent", read: count(&r.HoldAbovePercent, 1, 100)},
			{name: "keep", read: duration(&r.Keep, time.Hour, 365*24*time.Hour)},
			{name: "max_bytes", read: size(&r.MaxBytes)},
		})
	}
}
