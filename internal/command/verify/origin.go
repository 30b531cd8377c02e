package verify

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync"
	"healer/internal/mesh"
	"healer/internal/workflow"
	"healer/planner"
	"healer/topology"
)

// fencedOff fails unless all survivors are fenced off from a lost node: the command fences nobody.
func (m *comparison) fencedOff(origin string) error {
	for _, n := range m.group.Nodes {
		sub, ok := n.From(origin)
		if _, fenced := n.FenceOf(origin); !ok || !fenced || sub.Enabled || sub.Worker != topology.WorkerNone {
			return codes.New("not_fenced").On(n.Name).Transient().
				Remedy("start the agent of any surviving node: it disables the subscriptions to a failed node").
				Errorf("cannot repair the rows of failed node %s yet: "+
					"this node's subscription to it is still enabled, so more changes may arrive", origin)
		}
	}
	return nil
}

// carryRows plans and runs the recovery of a lost node by rows, with the command's options for the comparison.
// The report is nil if nothing was compared.
func (m *comparison) carryRows(ctx context.Context, origin string, tables []rowsync.Spec, o rowsync.Options) (*rowsync.Report, error) {
	job, refusal := (&workflow.Rows{Config: m.Config, Among: m.group.Names(), Repair: m.repair}).Job(origin, m.group.Seen)
	if refusal != nil {
		return m.refuseRows(ctx, planner.Plan{}, refusal, tables, o)
	}
	c, p, env := &carrier{options: o}, job.Plan, m.Env("healer-verify")
	job.Rows.Compare, env.Lost = c.compare, func() []string { return job.Trigger.Lost }
	refusal, err := workflow.Rehearse(ctx, env, job)
	switch {
	case err != nil:
		return nil, err
	case refusal != nil:
		return m.refuseRows(ctx, p, refusal, tables, o)
	case len(p.Lanes) == 0:
		var report rowsync.Report
		report, err = m.compare(ctx, tables, o)
		c.report = &report
	case o.Repair:
		out := workflow.Run(ctx, env, job)
		err = errors.Join(out.Err, out.Unclean)
	default:
		err = workflow.CompareTables(ctx, env, job)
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

// refuseRows returns the refusal as an error. A dry run lists the rows nevertheless.
func (m *comparison) refuseRows(ctx context.Context, p planner.Plan, r *planner.Refusal, tables []rowsync.Spec, o rowsync.Options) (*rowsync.Report, error) {
	refused := codes.New(string(r.Reason)).On(r.Node).Remedy(r.Remedy).Errorf("%s", r.Why)
	if o.Repair {
		return nil, refused
	}
	report, err := m.compare(ctx, tables, o)
	if len(p.Lanes) > 0 {
		report.Notes = append(report.Notes, carried(p, report, false)...)
	}
	report.Notes = append(report.Notes, "NOT TO BE REPAIRED LIKE THIS: "+refused.Error())
	return &report, errors.Join(refused, err)
}

// carrier makes the comparisons for the steps, one for each laggard. The first repairs all nodes, so its
// report is kept, unless a later one fails.
type carrier struct {
	options rowsync.Options
	report  *rowsync.Report
	unequal bool
}

func (c *carrier) compare(ctx context.Context, g *mesh.Group, scope rowsync.Scope, step rowsync.Mode) (rowsync.Outcome, error) {
	o := c.options
	o.Purposeful, o.Deleted, o.Winner = step.Purposeful, step.Deleted, winnerOf(o.Winner, step)
	res, err := rowsync.Run(ctx, g, scope, rowsync.Mode{Permit: step.Permit, Options: o})
	if unequal := err == nil && res.Report.Result != rowsync.Equal; c.report == nil || unequal || err != nil {
		c.report, c.unequal = &res.Report, unequal
	}
	return res, err
}

// winnerOf returns the operator's choice of a winner, within the rules of the recovery's step: a deposed primary's rows lose
// whoever runs it, and the policy stop still stops.
func winnerOf(operators rowsync.Winner, step rowsync.Mode) rowsync.Winner {
	if successor, ok := step.Winner.(rowsync.Successor); ok {
		return successor
	}
	if winner, ok := operators.(rowsync.ByEvidence); ok && step.Conflicts == conflict.Stop {
		winner.Contested = true
		return winner
	}
	return operators
}

// carried describes what was carried and what was not.
func carried(p planner.Plan, report rowsync.Report, done bool) []string {
	if len(p.Lanes) == 0 {
		return []string{"all survivors have received the same transactions from " + p.Node}
	}
	var laggards []string
	for _, l := range p.Lanes {
		laggards = append(laggards, l.Target)
	}
	names := strings.Join(laggards, ", ")
	ofOrigin, gone := report.LastBy(p.Node)
	out := []string{
		fmt.Sprintf("ROWS, NOT TRANSACTIONS: %s received the current rows of %s; of those listed, %d were last written by %s and %d were deleted by it; "+
			"intermediate row versions, and the order and boundaries of its transactions, are lost", names, p.Source, ofOrigin, p.Node, gone),
	}
	if n := report.Unstamped(p.Source); n > 0 {
		out = append(out, fmt.Sprintf("on %s, %d of the listed rows have no commit timestamp, so it is unknown which node last wrote them, and when", p.Source, n))
	}
	if !done {
		return append(out, "their replication origins were not advanced")
	}
	return append(out, fmt.Sprintf("the replication origins on %s now count all transactions of %s up to %s as applied", names, p.Node, p.Watermark))
}
