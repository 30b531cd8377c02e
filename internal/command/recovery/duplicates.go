package recovery

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/command/sidebyside"
	"healer/internal/data/unique/duplicate"
	"healer/internal/workflow"
	"healer/planner"
	"healer/topology"
)

// foreseen is a duplicate that rows may reference, with what a run would do about it.
type foreseen struct {
	Table   string      `json:"table"`
	Columns []string    `json:"key_columns"`
	Keys    [2][]string `json:"keys"`
	Nodes   [2]string   `json:"nodes"`
	// Value is what the rows share; empty if they no longer collide.
	Value string `json:"value,omitempty"`
	// Outcome is apart, away, ask, merge, replace or revert. In the last three the first row gives way.
	Outcome string `json:"outcome"`
	Why     string `json:"why,omitempty"`

	rows topology.Duplicate
}

const outcomeAsk, outcomeAway = "ask", "away"

func foreseenOf(v duplicate.Verdict) foreseen {
	outcomes := map[duplicate.Outcome]string{
		duplicate.Apart: "apart", duplicate.Away: outcomeAway, duplicate.Ask: outcomeAsk,
		duplicate.Combine: "merge", duplicate.Replace: "replace", duplicate.Revert: "revert",
	}
	return foreseen{Table: v.Table.String(), Columns: v.Columns, Keys: v.Keys, Nodes: v.Nodes, Value: v.Value, Outcome: outcomes[v.Outcome], Why: v.Why, rows: v.Duplicate}
}

func (f foreseen) row(i int) string {
	return fmt.Sprintf("(%s)=(%s) of %s", strings.Join(f.Columns, ", "), strings.Join(f.Keys[i], ", "), f.Nodes[i])
}

func (f foreseen) String() string {
	both := fmt.Sprintf("%s: %s and %s", f.Table, f.row(0), f.row(1))
	if f.Value != "" {
		both += " both have " + f.Value
	}
	return both + ": " + map[string]string{
		"apart":     "they no longer collide, and are copied to all nodes",
		outcomeAway: "one of them exists only on a node that is not taking part in replication",
		outcomeAsk:  "you have to choose, because " + f.Why,
		"merge":     "the second stays, and gets the rows that reference the first",
		"replace":   "the second stays",
		"revert":    "the first gets its earlier value back",
	}[f.Outcome]
}

// tableNamed takes a name without a schema for one of public.
func tableNamed(name string) topology.TableName {
	if schema, table, qualified := strings.Cut(name, "."); qualified {
		return topology.TableName{Schema: schema, Name: table}
	}
	return topology.TableName{Schema: "public", Name: name}
}

// planDuplicates finds out what is to become of the duplicates that rows may reference. If no link has stopped at one, they get
// a plan of their own.
func (m *cluster) planDuplicates(ctx context.Context, o linkOrder, all *linksHealed, obs topology.Observation, lost []string) (err error) {
	at := slices.IndexFunc(all.Plans, func(d *ran) bool { return d.Kind == planner.Link })
	if at >= 0 {
		all.Duplicates, err = m.foresee(ctx, o, all.Plans[at])
		if !o.dryRun {
			return nil // the run finds out for itself
		}
		return err
	}
	d := m.planMarked(o, obs, lost)
	all.Duplicates, err = m.foresee(ctx, o, d)
	if err != nil {
		return err
	}
	unasked := slices.ContainsFunc(obs.Duplicates(), func(d topology.Duplicate) bool { return d.State == topology.DuplicateOpen })
	if unasked || slices.ContainsFunc(all.Duplicates, func(f foreseen) bool { return !f.open() }) {
		all.Plans = append(all.Plans, d)
	}
	return nil
}

func (m *cluster) planMarked(o linkOrder, obs topology.Observation, lost []string) *ran {
	t := planner.Trigger{Kind: planner.Link, Node: obs.Nodes[0].Name, Lost: lost, Asked: planner.Request{Keep: o.keep}}
	if at := slices.IndexFunc(obs.Nodes, func(n topology.NodeState) bool { return len(n.Duplicates) > 0 }); at >= 0 {
		t.Node, t.Incarnation = obs.Nodes[at].Name, "duplicates at "+obs.Nodes[at].Flushed.String()
	}
	p, refusal := planner.Make(t, obs, m.policy(o.order))
	return &ran{planned: planned{p, lost, refusal}, DryRun: o.dryRun, t: t, obs: obs}
}

func (m *cluster) foresee(ctx context.Context, o linkOrder, d *ran) ([]foreseen, error) {
	out := []foreseen{}
	if d.Refusal != nil || d.Empty() {
		return out, nil //nolint:nilerr // the refusal is shown with the plan
	}
	verdicts, err := workflow.Foresee(ctx, m.Env(sourceName), m.job(o.order, d))
	for _, v := range verdicts {
		out = append(out, foreseenOf(v))
	}
	return out, err
}

// listLeft replaces what was foreseen by the duplicates that the runs have left.
func (m *cluster) listLeft(ctx context.Context, o linkOrder, all *linksHealed) (err error) {
	at := slices.IndexFunc(all.Plans, func(d *ran) bool { return d.Kind == planner.Link && d.Outcome != nil })
	if at >= 0 && ctx.Err() == nil {
		all.Duplicates, err = m.foresee(ctx, o, m.planMarked(o, m.Engine.ObserveAll(ctx, all.Plans[at].Lost...), all.Plans[at].Lost))
	}
	return err
}

// valuesOf reads both rows of each duplicate that is listed, or has stopped a link.
func (m *cluster) valuesOf(ctx context.Context, o linkOrder, all *linksHealed) ([]sidebyside.Comparison, error) {
	var pairs []topology.Duplicate
	for _, f := range all.Duplicates {
		pairs = append(pairs, f.rows)
	}
	for _, d := range all.Plans {
		first, err := workflow.FirstRows(ctx, m.Env(sourceName), m.job(o.order, d))
		if err != nil {
			return nil, err
		}
		pairs = append(pairs, first...)
	}
	var requests []sidebyside.Request
	asked := map[string]bool{}
	for _, d := range pairs {
		id := d.ID()
		if slices.Equal(d.Keys[0], d.Keys[1]) { // each two nodes may have other rows with that key
			id += min(d.Nodes[0], d.Nodes[1]) + " " + max(d.Nodes[0], d.Nodes[1])
		}
		if !asked[id] {
			rows := []sidebyside.Row{{Node: d.Nodes[0], Key: d.Keys[0]}, {Node: d.Nodes[1], Key: d.Keys[1]}}
			requests, asked[id] = append(requests, sidebyside.Request{Table: d.Table, KeyColumns: d.Columns, Rows: rows}), true
		}
	}
	return sidebyside.Read(ctx, m.Servers, requests), nil
}

// open reports whether the rows stay as they are.
func (f foreseen) open() bool { return f.Outcome == outcomeAsk || f.Outcome == outcomeAway }

// unanswered is the error for the duplicates that stay; nil if none does.
func unanswered(all []foreseen) error {
	open := slices.DeleteFunc(slices.Clone(all), func(f foreseen) bool { return !f.open() })
	if len(open) == 0 {
		return nil
	}
	hint := "start the node that is down"
	if at := slices.IndexFunc(open, func(f foreseen) bool { return f.Outcome == outcomeAsk }); at >= 0 {
		hint = duplicate.KeepBoth + duplicate.OrChoose(open[at].Nodes[0], open[at].Nodes[1]) + ", with --table for one table"
	}
	return codes.New("duplicate_undecided").Remedy(hint).
		Errorf("%d unique violations between rows that different nodes wrote are still unresolved; "+
			"healer link heal --dry-run lists the rows", len(open))
}
