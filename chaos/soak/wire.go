package soak

import (
	"healer/chaos/fault"
	"healer/chaos/internal/chaoslab"
	"healer/internal/lab/localpg"
)

// NewWire returns a wire like those of a soak, for a cluster that the caller reaches through a proxy of its own.
func NewWire(name string, layer fault.Layer, proxy *localpg.Proxy) fault.Wire {
	return chaoslab.NewWire(name, layer, proxy)
}
