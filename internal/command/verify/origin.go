package verify

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"healer/internal/data/rowsync"
	"healer/internal/workflow/steps"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// planRows finds out who lacks what of a lost node. All survivors must be fenced off from it, so that
// their progress stands still.
func (m *mesh) planRows(cluster, origin string) (planner.Plan, error) {
	p := planner.Plan{Kind: planner.Recovery, Cluster: cluster, Node: origin, Survivors: m.nodes, Fenced: true}
	for _, name := range m.nodes {
		n, _ := m.seen.Node(name)
		sub, ok := n.From(origin)
		if _, fenced := n.FenceOf(origin); !ok || !fenced || sub.Enabled || sub.Worker != topology.WorkerNone {
			return p, &topology.Fault{
				Class: topology.Transient, Code: "not_fenced", Node: name,
				Hint: "let an agent run: it fences the survivors off from a lost node; see healer status",
				Err:  fmt.Errorf("%s is not fenced off from %s: what it has of it may change", name, origin),
			}
		}
		if _, marked := n.GapOf(origin); sub.Progress > p.Watermark || sub.Progress == p.Watermark && !marked {
			p.Source, p.Watermark = name, sub.Progress
		}
	}
	for _, name := range m.nodes {
		n, _ := m.seen.Node(name)
		sub, _ := n.From(origin)
		lane := planner.Lane{Target: name, Source: p.Source, Rows: true, From: sub.Progress, To: p.Watermark}
		if mark, marked := n.GapOf(origin); marked && mark.To == lane.To {
			lane.From = mark.From
		}
		if lane.From < lane.To {
			p.Lanes = append(p.Lanes, lane)
		}
	}
	return p, nil
}

// carryRows has the steps of a recovery carry the rows, with the command's options for the comparison.
// The report is nil if nothing was compared.
func (m *mesh) carryRows(ctx context.Context, p planner.Plan, tables []rowsync.Spec, o rowsync.Options) (*rowsync.Report, error) {
	c := &carrier{options: o}
	with := m.stepOptions(p, c.compare)
	refusal, err := steps.Rehearse(ctx, with, p, m.seen)
	switch {
	case err != nil:
		return nil, err
	case refusal != nil:
		return m.refuseRows(ctx, p, refusal, tables, o)
	case len(p.Lanes) == 0:
		_, err = c.compare(ctx, m.peers(), tables, o)
	case o.Repair:
		err = steps.CarryRows(ctx, with, p, m.seen)
	default:
		err = steps.PreviewRows(ctx, with, p, m.seen)
	}
	if c.report == nil {
		return nil, err
	}
	c.report.Notes = append(c.report.Notes, carried(p, *c.report, o.Repair && err == nil)...)
	if c.unequal {
		return c.report, nil // the step has failed only for what the report shows
	}
	return c.report, err
}

func (m *mesh) stepOptions(p planner.Plan, run steps.Comparer) steps.Options {
	servers := map[string]steps.Server{}
	for name, s := range m.Servers {
		servers[name] = s
	}
	return steps.Options{
		Engine: m.Engine, Servers: servers, Wrap: postgres.Wrap, Repair: m.repair, Compare: run, Log: slog.New(slog.DiscardHandler),
		Trigger: func() planner.Trigger { return planner.Trigger{Kind: p.Kind, Node: p.Node, Lost: []string{p.Node}} },
	}
}

// refuseRows returns the refusal as an error. A dry run lists the rows nevertheless.
func (m *mesh) refuseRows(ctx context.Context, p planner.Plan, r *planner.Refusal, tables []rowsync.Spec, o rowsync.Options) (*rowsync.Report, error) {
	refused := &topology.Fault{Code: string(r.Reason), Node: r.Node, Hint: r.Remedy, Err: errors.New(r.Why)}
	if o.Repair {
		return nil, refused
	}
	report, err := rowsync.Scan(ctx, m.peers(), tables, o)
	report.Notes = append(append(report.Notes, carried(p, report, false)...), "NOT TO BE REPAIRED LIKE THIS: "+refused.Error())
	return &report, errors.Join(refused, err)
}

// carrier makes the comparisons for the steps, one for each laggard. The first repairs all nodes, so its
// report is kept, unless a later one fails.
type carrier struct {
	options rowsync.Options
	report  *rowsync.Report
	unequal bool
}

func (c *carrier) compare(ctx context.Context, nodes []rowsync.Node, specs []rowsync.Spec, step rowsync.Options) (rowsync.Report, error) {
	o := c.options
	o.Repair, o.Purposeful, o.Deleted, o.Contested = step.Repair, step.Purposeful, step.Deleted, o.Contested || step.Contested
	report, err := rowsync.Scan(ctx, nodes, specs, o)
	c.unequal = err == nil && report.Result != rowsync.Equal
	if c.report == nil || c.unequal || err != nil {
		c.report = &report
	}
	return report, err
}

// carried describes what was carried and what was not.
func carried(p planner.Plan, report rowsync.Report, done bool) []string {
	if len(p.Lanes) == 0 {
		return []string{"no survivor lacks anything of " + p.Node + " that another has"}
	}
	var laggards []string
	for _, l := range p.Lanes {
		laggards = append(laggards, l.Target)
	}
	names := strings.Join(laggards, ", ")
	ofOrigin, gone := report.LastBy(p.Node)
	out := []string{
		fmt.Sprintf("ROWS, NOT TRANSACTIONS: %s got from %s the rows as they are there, of the listed %d that %s wrote last and %d that it deleted; "+
			"states in between, and the order and the bounds of its transactions, are lost", names, p.Source, ofOrigin, p.Node, gone),
	}
	if n := report.Unstamped(p.Source); n > 0 {
		out = append(out, fmt.Sprintf("of the listed rows %s has %d without a commit timestamp: who wrote them last there, and when, is not known any more", p.Source, n))
	}
	if !done {
		return append(out, "their progress stays where it was")
	}
	return append(out, fmt.Sprintf("%s count as having all of %s up to %s", names, p.Node, p.Watermark))
}
