package engine

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"healer/postgres"
	"healer/topology"
)

// glanceFor is how long Glance may reuse a full observation. Changes that Glance does not see, such as to settings and
// privileges, are noticed up to this much later.
const glanceFor = 10 * time.Second

// Glance is a much cheaper way to observe nodes, for a caller that expects only their LSNs to have changed. It falls back to
// Observe for a node whose workers, subscriptions, slots or marks (Healer's records on the server) differ from its last full
// observation, or if that is not recent.
func (e *Engine) Glance(ctx context.Context, nodes ...string) topology.Observation {
	o := topology.Observation{Cluster: e.cluster, Nodes: make([]topology.NodeState, len(nodes))}
	var wg sync.WaitGroup
	for i, name := range nodes {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, observeLimit)
			defer cancel()
			var same bool
			o.Nodes[i], same = e.glance(ctx, name)
			if !same {
				o.Nodes[i] = e.Observe(ctx, name)
			}
		})
	}
	wg.Wait()
	return e.completed(ctx, o)
}

// baseline is a full observation of a node whose subscriptions are all running.
type baseline struct {
	state topology.NodeState
	marks []string
	// workers has the sorted process ids of each subscription's workers.
	workers map[uint32][]int
}

// keepBaseline stores an observation for Glance. If the node is not in a normal state, it drops the stored one instead, so that
// the node is read in full. Nodes with pglogical or Spock never get one, because these keep workers and errors in their own
// catalogs.
func (e *Engine) keepBaseline(t nodeDialect, n topology.NodeState, c catalog) {
	b := baseline{state: n, marks: c.Marks, workers: map[uint32][]int{}}
	b.state.Subscriptions, b.state.Slots, b.state.Findings = slices.Clone(n.Subscriptions), slices.Clone(n.Slots), slices.Clone(n.Findings)
	works := t.Extension() == "" && t.grants.Progress && !n.InRecovery
	for i, sub := range c.Subscriptions {
		works = works && sub.Enabled && sub.Unready == 0 && len(sub.Workers) > 0 && n.Subscriptions[i].Provider != ""
		for _, w := range sub.Workers {
			b.workers[sub.ID] = append(b.workers[sub.ID], w.PID)
		}
		slices.Sort(b.workers[sub.ID])
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.baselines[n.Name] = b
	if !works {
		delete(e.baselines, n.Name)
	}
}

// glanceResult is the result of glanceSQL.
type glanceResult struct {
	StartedAt int64        `json:"started_at"`
	Now       int64        `json:"now"`
	Flushed   topology.LSN `json:"flushed"`
	// Progress is keyed by the name of the replication origin.
	Progress map[string]topology.LSN `json:"progress"`
	Slots    []topology.Slot         `json:"slots"`
	Marks    []string                `json:"marks"`
	// Workers are as in baseline. A subscription that is disabled has none.
	Workers      map[uint32][]int  `json:"workers"`
	StandbyNames string            `json:"standby_names"`
	Receivers    map[string]uint32 `json:"receivers"`
}

// glanceSQL avoids pg_stat_activity, because reading that view makes the server copy the state of all its processes.
const glanceSQL = `SELECT jsonb_build_object('started_at', ` + startedAtSQL + `,
	'now', (extract(epoch FROM clock_timestamp()) * 1000000)::bigint, 'flushed', pg_current_wal_flush_lsn(),
	'progress', (SELECT jsonb_object_agg(external_id, remote_lsn) FROM pg_show_replication_origin_status() WHERE external_id IS NOT NULL),
	'slots', ` + postgres.SlotsJSON + `, 'marks', ` + postgres.MarksJSON + `, 'standby_names', current_setting('synchronous_standby_names'),
	'receivers', ` + receiversJSON + `,
	'workers', (SELECT jsonb_object_agg(s.oid, ARRAY(SELECT pid FROM pg_stat_get_subscription(NULL) WHERE subid = s.oid AND s.subenabled))
		FROM pg_subscription s WHERE s.subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())))`

// glance returns the node's last full observation, updated with the current LSNs. It returns false if anything else may have
// changed.
func (e *Engine) glance(ctx context.Context, node string) (topology.NodeState, bool) {
	e.mu.Lock()
	b, kept := e.baselines[node]
	e.mu.Unlock()
	var g glanceResult
	n, sent := b.state, time.Now()
	if !kept || sent.Sub(n.Clock.Sent) >= glanceFor || e.servers[node].JSON(ctx, &g, glanceSQL) != nil || !b.holdsFor(g) {
		return topology.NodeState{}, false
	}
	n.Clock = topology.ClockReading{Time: fromMicros(g.Now), Sent: sent, Received: time.Now()}
	n.Flushed, n.Slots, n.Subscriptions, n.Findings = g.Flushed, g.Slots, slices.Clone(n.Subscriptions), slices.Clone(n.Findings)
	for i, sub := range n.Subscriptions {
		n.Subscriptions[i].Progress = g.Progress[sub.Origin]
	}
	e.classify(node, n.Slots)
	e.recordConfirmed(node, n.Slots)
	return n, true
}

func (b baseline) holdsFor(g glanceResult) bool {
	sameSlot := func(was, now topology.Slot) bool { return was.Name == now.Name && was.WALStatus == now.WALStatus }
	sameWorkers := func(was, now []int) bool { return slices.Equal(was, slices.Sorted(slices.Values(now))) }
	return g.StartedAt == b.state.Identity.StartedAt && g.StandbyNames == b.state.StandbyNames && slices.Equal(g.Marks, b.marks) &&
		slices.EqualFunc(b.state.Slots, g.Slots, sameSlot) && maps.EqualFunc(b.workers, g.Workers, sameWorkers) && maps.Equal(b.state.Receivers, g.Receivers)
}
