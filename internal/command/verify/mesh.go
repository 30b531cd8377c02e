package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/config"
	"healer/internal/barrier"
	"healer/internal/command/reach"
	"healer/internal/data/repairs"
	"healer/internal/data/repairs/permit"
	"healer/internal/data/rowsync"
	"healer/internal/data/rowsync/bykey"
	"healer/internal/links"
	"healer/internal/tables"
	"healer/internal/workflow/step"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// mesh is the cluster: all nodes are known, some are compared.
type mesh struct {
	*reach.Cluster
	// nodes are those to compare, sorted; pairs is which of them read from which.
	nodes []string
	pairs []engine.Pair
	seen  topology.Observation
	// repair admits what is written, and saves what it replaces.
	repair *repairs.Repair
	// barrierLimit is how long replication may take to catch up.
	barrierLimit time.Duration
	// late is why older changes may still be on their way to rows that were compared.
	late error
}

// knownWithin is how long to wait until the provider of each subscription is known.
const knownWithin = 10 * time.Second

// open opens the cluster and finds how the nodes replicate.
func open(ctx context.Context, c *config.Config, nodes []string, barrierLimit time.Duration) (*mesh, error) {
	r, err := reach.Open(c, reach.Known{})
	if err != nil {
		return nil, err
	}
	m := &mesh{Cluster: r, nodes: nodes, barrierLimit: barrierLimit}
	m.repair = r.Repairs.Begin(repairs.Purpose{Work: permit.Verify, Among: nodes})
	if err := m.observe(ctx); err != nil {
		m.Close()
		return nil, err
	}
	return m, nil
}

// observe reads all nodes until it is known how those to compare replicate. That may take a moment,
// because a subscription's provider is known only while its worker runs.
func (m *mesh) observe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, knownWithin)
	defer cancel()
	var apart error
	for {
		seen := m.Engine.ObserveAll(ctx)
		if ctx.Err() != nil && len(m.seen.Nodes) > 0 {
			return apart // time ran out during this reading: use the one before
		}
		m.seen = seen
		if err := m.unreachable(); err != nil {
			return err
		}
		m.pairs = nil
		apart = m.findPairs()
		if apart == nil && m.known() {
			return nil
		}
		if err := postgres.Pause(ctx, 100*time.Millisecond); err != nil {
			return apart // unknown providers are outside the cluster
		}
	}
}

// unreachable is the fault of a node that cannot be read.
func (m *mesh) unreachable() error {
	var live []string
	var fault *topology.Fault
	for _, n := range m.seen.Nodes {
		switch {
		case n.Reachable:
			live = append(live, n.Name)
		case slices.Contains(m.nodes, n.Name) && fault == nil:
			fault = &topology.Fault{Class: topology.Transient, Code: "node_unreachable", Node: n.Name, Err: reason(n.Problem)}
		}
	}
	if fault == nil {
		return nil
	}
	fault.Hint = "see that the server runs and accepts the DSN"
	if len(live) > 1 {
		fault.Hint += ", or compare the others: --between " + strings.Join(live, ",")
	}
	return fault
}

// reason is the last line of the driver's error, which lists all attempts.
func reason(problem string) error {
	lines := strings.Split(strings.TrimSpace(problem), "\n")
	return errors.New(strings.TrimSpace(lines[len(lines)-1]))
}

// findPairs lists which node reads from which. It returns a fault unless every two nodes replicate
// in at least one direction.
func (m *mesh) findPairs() error {
	for i, a := range m.nodes {
		for _, b := range m.nodes[i+1:] {
			joined := false
			for _, p := range []engine.Pair{{From: a, To: b}, {From: b, To: a}} {
				n, _ := m.seen.Node(p.To)
				if _, ok := n.From(p.From); ok {
					m.pairs, joined = append(m.pairs, p), true
				}
			}
			if !joined {
				return &topology.Fault{
					Class: topology.Permanent, Code: "no_subscription", Node: a,
					Hint: "healer status shows the subscriptions that are known",
					Err:  fmt.Errorf("neither %s nor %s subscribes to the other", a, b),
				}
			}
		}
	}
	return nil
}

// known reports whether the provider of every subscription is known.
func (m *mesh) known() bool {
	for _, name := range m.nodes {
		n, _ := m.seen.Node(name)
		if !n.ProvidersKnown() {
			return false
		}
	}
	return true
}

// tables are those to compare. With onlyReceived, those that a link misses are no problem.
func (m *mesh) tables(ctx context.Context, patterns []pattern, onlyReceived bool) ([]rowsync.Spec, error) {
	var (
		all             []rowsync.Spec
		missed          []links.Unreceived
		absent, copying map[topology.TableName]string
	)
	g, reading := errgroup.WithContext(ctx)
	g.Go(func() (err error) { all, err = tables.Of(reading, m.Engine, m.pairs); return err })
	// Tables that nodes are still copying must not be considered equal, nor rows repaired that are on their way.
	g.Go(func() (err error) { copying, err = tables.Copying(reading, m.Engine, m.pairs); return err })
	if !onlyReceived {
		g.Go(func() (err error) { missed, err = m.unreceived(reading); return err })
		g.Go(func() (err error) { absent, err = m.absent(reading); return err })
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	all = withUnreceived(all, missed, patterns)
	for _, problems := range []map[topology.TableName]string{absent, copying} {
		for name, why := range problems {
			specOf(&all, name).Problem = why
		}
	}
	slices.SortFunc(all, func(a, b rowsync.Spec) int { return strings.Compare(a.Name.String(), b.Name.String()) })
	return pick(all, patterns, func(name topology.TableName) (bool, error) { return m.exists(ctx, name) })
}

const existsSQL = `SELECT to_jsonb(EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE n.nspname = $1 AND c.relname = $2 AND c.relkind IN ('r', 'p')))`

// exists reports whether any of the nodes has the table.
func (m *mesh) exists(ctx context.Context, name topology.TableName) (bool, error) {
	for _, n := range m.nodes {
		var there bool
		if err := m.Servers[n].JSON(ctx, &there, existsSQL, name.Schema, name.Name); err != nil || there {
			return there, err
		}
	}
	return false, nil
}

// peers are the nodes in the form of package compare.
func (m *mesh) peers() []rowsync.Node {
	var out []rowsync.Node
	for _, name := range m.nodes {
		n, _ := m.seen.Node(name)
		out = append(out, m.repair.Node(n, m.Servers[name].Session))
	}
	return out
}

// barrier waits until the nodes have applied what the others had committed.
func (m *mesh) barrier(ctx context.Context) error {
	return barrier.ByFlag("--barrier-timeout", m.barrierLimit, barrier.Of(m.Engine.Barrier, m.pairs))(ctx)
}

// patient is the barrier of a comparison that repairs nothing. If replication is held up from the beginning, rows can
// still be found equal, with a note; only a difference cannot be told from what is late.
func (m *mesh) patient() bykey.Barrier {
	begun := false
	return func(ctx context.Context) error {
		err := m.barrier(ctx)
		if !begun && ctx.Err() == nil {
			m.late, err = err, nil
		}
		begun = true
		return err
	}
}

// markUnsent marks rows that are about to be repaired for each node that the compared ones are fenced off from:
// it is not sent the repair, and compared when it is taken back.
func (m *mesh) markUnsent(ctx context.Context, rows bykey.RowSet) error {
	var away []string
	for _, name := range m.nodes {
		n, _ := m.seen.Node(name)
		for _, f := range n.Fences {
			if !slices.Contains(away, f.Origin) && !slices.Contains(m.nodes, f.Origin) {
				away = append(away, f.Origin)
			}
		}
	}
	for _, lost := range away {
		if err := step.MarkForComparison(ctx, m.Engine, m.nodes, lost, rows); err != nil {
			return err
		}
	}
	return nil
}

// notes are remarks about the mesh for readers of the report.
func (m *mesh) notes() []string {
	var out []string
	for _, name := range m.nodes {
		n, _ := m.seen.Node(name)
		for _, f := range n.Fences {
			if slices.Contains(m.nodes, f.Origin) {
				out = append(out, fmt.Sprintf("%s is fenced off from %s: what it has not sent yet counts as different", f.Origin, name))
			}
		}
		for _, g := range n.Gaps {
			out = append(out, fmt.Sprintf("the recovery of %s on %s is not verified yet", g.Origin, name))
		}
	}
	for _, n := range m.seen.Nodes {
		if !slices.Contains(m.nodes, n.Name) {
			out = append(out, n.Name+" was not compared")
		}
	}
	if m.late != nil {
		out = append(out, "rows may still change by what is on its way: "+m.late.Error())
	}
	return out
}
