package chaoslab

import (
	"healer/chaos/fault"
	"healer/internal/lab/localpg"
)

// WithDoors gives a world that runs proxies, as that of `healer chaos run` does, a wire like the lab's through each.
// It returns any other world as it is.
func WithDoors(w fault.World, layerOf func(proxy string) fault.Layer) fault.World {
	owner, ok := w.(interface {
		Proxies() map[string]*localpg.Proxy
	})
	if !ok {
		return w
	}
	doors := map[string]fault.Wire{}
	for name, proxy := range owner.Proxies() {
		doors[name] = newWire("proxy "+name, layerOf(name), proxy, dialHere)
	}
	return proxied{w, doors}
}

type proxied struct {
	fault.World
	doors map[string]fault.Wire
}

// Door implements fault.World. The faults of a proxy add up, so all use the same wire.
func (p proxied) Door(name string, _ fault.Layer) (fault.Wire, bool) {
	d, ok := p.doors[name]
	return d, ok
}
