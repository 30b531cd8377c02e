package steps

import (
	"context"

	"healer/internal/data/keyset"
	"healer/internal/data/unblock"
	"healer/internal/data/wal"
	"healer/planner"
	"healer/topology"
)

// carrier is the mesh for the replay of one lane's gap.
type carrier struct {
	r         *Run
	plan      planner.Plan
	lane      *lane
	unblocker *unblocker
	// stream is the one that is read now, with these publications.
	stream       *wal.Stream
	publications []string
	// stops counts, for each transaction of that stream, the messages that need a mark.
	stops map[topology.LSN]int
}

// Take implements rescue.Mesh.
func (c *carrier) Take(ctx context.Context, lsn topology.LSN, message map[string]string) error {
	return c.r.applyMessage(ctx, c.plan, c.lane, lsn, message, c.stops)
}

// Settle implements rescue.Mesh.
func (c *carrier) Settle(ctx context.Context) (topology.LSN, error) {
	c.r.setCarrying(c.lane.Target, false)
	return c.r.settle(ctx, c.plan, c.lane.Source)
}

// Free implements rescue.Mesh. The failing worker may be on a laggard whose own lane has finished
// and no longer waits.
func (c *carrier) Free(ctx context.Context, touched *keyset.Touched) {
	// Only one lane at a time may read touched keys.
	c.r.free.Lock()
	defer c.r.free.Unlock()
	all, done := c.r.carried(c.lane)
	defer done()
	c.unblocker.look(ctx, append(all, touched))
}

// Again implements rescue.Mesh.
func (c *carrier) Again(ctx context.Context) (*wal.Stream, error) {
	_ = c.stream.Close(ctx)
	clear(c.stops)
	again, err := c.r.reopen(ctx, c.plan, c.lane, c.publications)
	if err == nil {
		c.stream = again
	}
	return again, err
}

// Concede implements rescue.Mesh.
func (c *carrier) Concede(ctx context.Context, row unblock.Concession) (bool, error) {
	peers, err := c.r.peers(ctx, c.r.withoutLost(c.plan))
	defer closeAll(ctx, peers)
	if err != nil {
		return false, err
	}
	c.r.Log.Info("a row that blocks another survivor's change is removed", "row", row.String(), "laggard", c.lane.Target)
	return unblock.Concede(ctx, peers, c.lane.Target, row)
}

// carried are the touched keys of the other lanes that have their gap. They do not change until
// done is called. A lane in use is included at the next look.
func (r *Run) carried(besides *lane) (all []*keyset.Touched, done func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var held []*lane
	for _, l := range r.lanes {
		if l == besides || !l.mu.TryLock() {
			continue
		}
		held = append(held, l)
		if l.touched != nil {
			all = append(all, l.touched)
		}
	}
	return all, func() {
		for _, l := range held {
			l.mu.Unlock()
		}
	}
}
