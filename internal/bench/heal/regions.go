package main

import (
	"fmt"

	"healer/internal/bench/bench"
	"healer/internal/lab/localpg"
)

// spread puts each node into a region of its own. Replication, and every session from another region, passes a proxy
// that delays it. What agents tell each other does not: gossip uses UDP, which the proxies do not carry.
func (c *cluster) spread() error {
	if c.opts.rtt == 0 {
		return nil
	}
	c.far = map[string]*localpg.Proxy{}
	for _, s := range c.Mesh.Nodes() {
		p, err := localpg.StartProxy(s.Addr())
		if err != nil {
			return err
		}
		p.Delay(c.opts.rtt / 2)
		c.far[s.Name()] = p
	}
	return c.heal()
}

// dsn is how a program in the region of one node reaches a server.
func (c *cluster) dsn(from, to string) string {
	dsn := c.Mesh.Node(to).DSN()
	if p := c.far[to]; p != nil && from != to {
		return fmt.Sprintf("%s port=%d", dsn, p.Port()) // the last value counts
	}
	return dsn
}

// heal ends the faults of all links, and leaves their distance.
func (c *cluster) heal() error {
	err := c.Mesh.Heal()
	bench.DelayLinks(c.Mesh, c.opts.rtt)
	return err
}
