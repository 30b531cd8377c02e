package bench

import (
	"fmt"
	"time"

	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

// Regions has the proxy by which each server is reached from other regions; none before Spread.
type Regions map[string]*localpg.Proxy

// Spread puts each node into a region of its own. Replication, and every session from another region, passes a proxy
// that delays it. What agents tell each other does not: gossip uses UDP, which the proxies do not carry.
func (r Regions) Spread(mesh *localpg.Mesh, rtt time.Duration) error {
	for _, s := range mesh.Nodes() {
		p, err := localpg.StartProxy(s.Addr())
		if err != nil {
			return err
		}
		p.Delay(rtt / 2)
		r[s.Name()] = p
	}
	DelayLinks(mesh, rtt)
	return nil
}

// View is how a program in the region of one node reaches another.
func (r Regions) View(from string, a localcluster.Address) localcluster.Address {
	if p := r[a.Node]; p != nil && from != a.Node {
		a.DSN += fmt.Sprintf(" port=%d", p.Port()) // the last value counts
	}
	return a
}

// Close ends the proxies.
func (r Regions) Close() {
	for _, p := range r {
		p.Close()
	}
}
