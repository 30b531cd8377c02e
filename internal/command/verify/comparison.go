package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/config"
	"healer/internal/command/reach"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/mesh"
	"healer/internal/rules/undelivered"
	"healer/internal/subtables"
	"healer/internal/workflow/step"
	"healer/topology"
)

// comparison is one run of a command that compares or writes rows.
type comparison struct {
	*reach.Cluster
	// group is the nodes to compare, sorted.
	group *mesh.Group
	// repair admits what is written, and saves what it replaces.
	repair *repairs.Repair
	// barrierLimit is how long replication may take to catch up.
	barrierLimit time.Duration
	// late is why older changes may still be on their way to rows that were compared.
	late error
}

// open opens the cluster and finds how the nodes replicate.
func open(ctx context.Context, c *config.Config, nodes []string, barrierLimit time.Duration) (*comparison, error) {
	r, err := reach.Open(c, reach.Known{})
	if err != nil {
		return nil, err
	}
	m := &comparison{Cluster: r, barrierLimit: barrierLimit}
	m.repair = r.Repairs.Begin(repairs.Purpose{Work: permit.Verify, Among: nodes})
	if err := m.observe(ctx, nodes); err != nil {
		m.Close()
		return nil, err
	}
	return m, nil
}

// observe refuses nodes that cannot be read, or of which two do not replicate.
func (m *comparison) observe(ctx context.Context, nodes []string) (err error) {
	m.group, err = m.Mesh.Among(ctx, nodes...)
	if err == nil {
		return m.group.Unlinked()
	}
	var live []string
	for _, n := range m.group.Seen.Nodes {
		if n.Reachable {
			live = append(live, n.Name)
		}
	}
	if fault, ok := errors.AsType[*topology.Fault](err); ok && len(live) > 1 {
		fault.Hint += ", or compare the others: --between " + strings.Join(live, ",")
	}
	return err
}

// compare compares tables under the command's permit.
func (m *comparison) compare(ctx context.Context, tables []rowsync.Spec, o rowsync.Options) (rowsync.Report, error) {
	res, err := rowsync.Run(ctx, m.group, rowsync.Tables(tables...), rowsync.Mode{Permit: m.repair, Options: o})
	return res.Report, err
}

// tables are those to compare. With onlyReceived, those that a link misses are no problem.
func (m *comparison) tables(ctx context.Context, patterns []pattern, onlyReceived bool) ([]rowsync.Spec, error) {
	var (
		replicated []mesh.Table
		missed     []subtables.Unreceived
		absent     map[topology.TableName]string
	)
	g, reading := errgroup.WithContext(ctx)
	g.Go(func() (err error) { replicated, err = m.group.Tables(reading); return err })
	if !onlyReceived {
		g.Go(func() (err error) { missed, err = m.unreceived(reading); return err })
		g.Go(func() (err error) { absent, err = m.absent(reading); return err })
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	all := rowsync.Specs(replicated)
	for name, why := range absent {
		s := specOf(&all, name)
		s.Problem = cmp.Or(s.Problem, why)
	}
	all = withUnreceived(all, missed, patterns)
	slices.SortFunc(all, func(a, b rowsync.Spec) int { return strings.Compare(a.Name.String(), b.Name.String()) })
	return pick(all, patterns, func(name topology.TableName) (bool, error) { return m.exists(ctx, name) })
}

const existsSQL = `SELECT to_jsonb(EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE n.nspname = $1 AND c.relname = $2 AND c.relkind IN ('r', 'p')))`

// exists reports whether any of the nodes has the table.
func (m *comparison) exists(ctx context.Context, name topology.TableName) (bool, error) {
	for _, n := range m.group.Names() {
		var there bool
		if err := m.Servers[n].JSON(ctx, &there, existsSQL, name.Schema, name.Name); err != nil || there {
			return there, err
		}
	}
	return false, nil
}

// mayRepair refuses a repair before any row is read. The gate is asked again before each write, but the outsiders are checked only here.
func (m *comparison) mayRepair(ctx context.Context) error {
	if err := m.repair.Admit(ctx, gate.Intent{}); err != nil {
		return err
	}
	return cmp.Or(m.unreadable(), mesh.Undelivered(m.group.Seen, m.missing()))
}

// barrier waits for all changes that a repair could get ahead of.
func (m *comparison) barrier(ctx context.Context) error { return m.await(ctx, undelivered.Readable) }

// await waits until the nodes have applied what the others had committed, and what they lack of the outsiders' awaited slots.
func (m *comparison) await(ctx context.Context, awaited func(topology.Slot) bool) error {
	return mesh.ByFlag("--barrier-timeout", m.barrierLimit, func(ctx context.Context) error {
		links := slices.Clone(m.group.Links)
		for _, from := range m.outsiders() {
			more, err := m.behind(ctx, from, awaited)
			if err != nil {
				return err
			}
			links = append(links, more...)
		}
		return m.Engine.Barrier(ctx, links)
	})(ctx)
}

// patient is the barrier of a comparison that repairs nothing. If replication is held up from the beginning, rows can
// still be found equal, with a note; only a difference cannot be told from what is late. What a stopped link
// from an outsider holds up is shown as a difference.
func (m *comparison) patient() mesh.Barrier {
	begun := false
	return func(ctx context.Context) error {
		err := m.await(ctx, func(s topology.Slot) bool { return s.Active })
		if !begun && ctx.Err() == nil {
			m.late, err = err, nil
		}
		begun = true
		return err
	}
}

// away returns the other nodes that the compared ones are fenced off from.
func (m *comparison) away() []string {
	var away []string
	for _, n := range m.group.Nodes {
		for _, f := range n.Fences {
			if !slices.Contains(away, f.Origin) && !slices.Contains(m.group.Names(), f.Origin) {
				away = append(away, f.Origin)
			}
		}
	}
	return away
}

// markUnsent marks rows that are about to be repaired for each node that is away:
// it is not sent the repair, and compared when it is taken back.
func (m *comparison) markUnsent(ctx context.Context, rows bykey.RowSet) error {
	for _, lost := range m.away() {
		if err := step.MarkForComparison(ctx, m.Engine, m.group.Names(), lost, rows); err != nil {
			return err
		}
	}
	return nil
}

// notes are remarks about the mesh for readers of the report.
func (m *comparison) notes() []string {
	var out []string
	for _, n := range m.group.Nodes {
		for _, f := range n.Fences {
			if slices.Contains(m.group.Names(), f.Origin) {
				out = append(out, fmt.Sprintf("%s is fenced off from %s: changes that are not yet replicated between them are reported as differences", f.Origin, n.Name))
			}
		}
		for _, g := range n.Gaps {
			out = append(out, fmt.Sprintf("the recovery of %s on %s is not verified yet", g.Origin, n.Name))
		}
	}
	for _, n := range m.group.Seen.Nodes {
		if !slices.Contains(m.group.Names(), n.Name) {
			out = append(out, n.Name+" was not compared")
		}
	}
	for _, n := range m.outsiders() {
		if !n.Reachable {
			out = append(out, fmt.Sprintf("%s cannot be queried, and is not fenced off: it may yet send rows that a repair copies. "+
				"If it has failed: healer recovery run --failed %[1]s --dry-run", n.Name))
		}
	}
	for _, link := range m.group.Missing {
		out = append(out, link.To+" has no known subscription to "+link.From)
	}
	if m.late != nil {
		out = append(out, "replication has not caught up, so rows may still change: "+m.late.Error())
	}
	return out
}
