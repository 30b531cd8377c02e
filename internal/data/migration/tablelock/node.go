package tablelock

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"healer/internal/sql/idle"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// node is what a migration has on one server.
type node struct {
	session
	name  string
	state nodeState
	// keeper is the gatekeeper, which starts with the first gate.
	keeper *call
	gates  []*gate
}

// nodeState is the result of healer_ddl.steer_gates.
type nodeState struct {
	Outdated bool
	// Reusable is false for the SQL of release 0.7, whose gatekeeper ends only with the agent's session.
	Reusable bool
	// Healing is set while a plan has taken over a link, and may need to read any table.
	Healing bool
	// Free counts the unused connections.
	Free   int
	Fences []string
	// Progress is by replication origin, and Working has those under which a transaction is being applied.
	Progress map[string]topology.LSN
	Working  []string
	// Decoding has the slots whose walsenders are at work.
	Decoding []string
	// Gates is by process ID.
	Gates map[uint32]struct {
		Closed bool
		// Users are the clients that had the table before.
		Users []int
	}
}

// call is a statement that runs in a session of its own, for as long as a gate is needed.
type call struct {
	pid   atomic.Uint32
	ended atomic.Bool
	// found and err are the result, once it has ended.
	found bool
	err   error
}

// outlastSQL keeps a statement running if the agent dies. The gatekeeper decides for how long.
const outlastSQL = ` FROM set_config('client_connection_check_interval', '0', true)`

func (m *migration) start(ctx context.Context, on server, from *idle.Sessions, sql string, args ...any) *call {
	c := &call{}
	m.calls.Go(func() {
		defer c.ended.Store(true)
		s, err := m.unused(ctx, on, from)
		if err != nil {
			c.err = err
			return
		}
		c.pid.Store(s.conn.PID())
		c.err = s.query(ctx, &c.found, sql+outlastSQL, args...)
		s.spend(c.err)
	})
	return c
}

// unused takes a session that has not been in a call of this migration.
func (m *migration) unused(ctx context.Context, on server, from *idle.Sessions) (session, error) {
	s, err := on.take(ctx, from)
	if err != nil {
		return s, err
	}
	if _, used := m.called.LoadOrStore(s.conn, true); !used {
		return s, nil
	}
	defer s.spend(nil)
	return m.unused(ctx, on, from)
}

// gate closes one table on one node.
type gate struct {
	table
	*call
	// sealed is set once the rows in flight have arrived, and unwanted if the gate has to open.
	sealed, unwanted bool
}

// needless reports whether the node does not replicate the table.
func (g *gate) needless() bool { return g.ended.Load() && g.err == nil && !g.found }

// opened reports whether the gate has opened by itself.
func (g *gate) opened() bool { return g.ended.Load() && !g.needless() }

// steerSQL has the server end the session if the agent hangs, and with it the gates.
const steerSQL = `SELECT healer_ddl.steer_gates($1, $2, $3) FROM set_config('idle_session_timeout', '10s', false)`

// steer tells the server which gates are unwanted and which are sealed, and reads its state.
func (n *node) steer(ctx context.Context, migration string) error {
	n.gates = slices.DeleteFunc(n.gates, func(g *gate) bool { return g.unwanted && g.ended.Load() })
	var unwanted, sealed []uint32
	for _, g := range n.gates {
		if g.unwanted {
			unwanted = append(unwanted, g.pid.Load())
		} else if g.sealed {
			sealed = append(sealed, g.pid.Load())
		}
	}
	n.state = nodeState{}
	return n.ask(ctx, &n.state, steerSQL, migration, array(unwanted), array(sealed))
}

const progressSQL = `SELECT jsonb_object_agg(external_id, remote_lsn) FROM pg_show_replication_origin_status()
	WHERE external_id IS NOT NULL`

// awaitProgress returns when each link is beyond its LSN, or the next look is due. Polling by steer would slow the apply
// workers down, except on a far server, where round trips cost more.
func (n *node) awaitProgress(ctx context.Context, beyond map[string]topology.LSN) {
	for began := time.Now(); time.Since(began) < lookEvery && !n.server.Far(); {
		_ = postgres.Pause(ctx, time.Since(began)/5+2*time.Millisecond) // ask checks ctx
		var progress map[string]topology.LSN
		if n.ask(ctx, &progress, progressSQL) != nil {
			return // steer meets the error too
		}
		maps.DeleteFunc(beyond, func(link string, end topology.LSN) bool { return progress[link] > end })
		if len(beyond) == 0 {
			return
		}
	}
}

// obstacle says why clients may still be writing a table that has a gate; "" if none can.
func (n *node) obstacle() string {
	for _, g := range n.gates {
		switch state := n.state.Gates[g.pid.Load()]; {
		case g.unwanted, g.needless():
		case len(state.Users) > 0 && !g.sealed:
			return fmt.Sprint("used ", n.name, " ", state.Users[0])
		case !state.Closed:
			return "slow " + n.name
		}
	}
	return ""
}

func (n *node) fences(peer string) bool {
	return slices.ContainsFunc(n.state.Fences, func(name string) bool {
		m, ok := mark.ParseFence(n.server.Database(), name)
		return ok && m.Fence.Origin == peer
	})
}
