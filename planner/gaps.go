package planner

import (
	"cmp"
	"slices"
	"strings"

	"healer/topology"
)

// planGaps chooses a source for each laggard, and fills in p.Source and p.Lanes. It also returns the survivors that have a gap
// mark (the record on a server that its recovery is unfinished) but need no replay, because the replays to other laggards cover
// all rows of that gap.
func planGaps(p Plan, all []survivor, pol Policy) (Plan, []survivor, *Refusal) {
	var laggards, markOnly []survivor
	for _, s := range all {
		// A survivor with a gap mark is a laggard whatever its progress is: the rows touched by its gap have not been compared
		// yet.
		if s.mark != nil || s.holds < p.Watermark {
			laggards = append(laggards, s)
		}
	}
	ranked := rank(p, all, laggards)
	p, laggards = pol.Only.targets(p, laggards)
	for _, target := range laggards {
		from, to := target.holds, newestOf(ranked, target.Name)
		if target.mark != nil {
			from = min(from, target.mark.From)
		}
		if from >= to {
			// This happens only to the single survivor with the highest progress, when the source of its earlier gap has been
			// lost: no other node has any part of that gap. The others get all of it from this survivor.
			markOnly = append(markOnly, target)
			continue
		}
		lane, refusal := planGap(p, pol.Only.sources(ranked, target), target, from, to, pol.Rows)
		if refusal != nil {
			return p, nil, unknownStart(p, target, refusal)
		}
		p.Lanes = append(p.Lanes, lane)
	}
	if len(p.Lanes) > 0 {
		p.Source = pol.Only.sources(ranked, survivor{})[0].Name
	}
	return p, markOnly, nil
}

// unknownStart refines the refusal for a laggard that has applied nothing from the lost node, if no agent
// remembers what it had confirmed. Only a recovery slot could then show where the gap begins, because such a
// slot never passes a transaction that its peer lacks.
func unknownStart(p Plan, target survivor, why *Refusal) *Refusal {
	if target.known || !slices.Contains([]Reason{SlotMissing, SlotLost, SlotYounger}, why.Reason) {
		return why
	}
	return refuse(ProgressUnknown, target.Name, why.Remedy,
		"cannot tell which transactions %s is missing from %s: it has applied none, and neither an agent nor a slot shows the LSN that it had confirmed: %s",
		target.Name, p.Node, why.Why)
}

// rank orders the survivors by their suitability as a source: highest progress first, then those that can serve more laggards,
// then those without a gap mark, then by name.
func rank(p Plan, all, laggards []survivor) []survivor {
	serves := func(s survivor) (n int) {
		for _, t := range laggards {
			if t.Name == s.Name {
				continue
			}
			if _, in := route(p.Node, s, t); in == nil {
				n++
			}
		}
		return n
	}
	doubt := func(s survivor) int {
		if s.mark != nil {
			return 1
		}
		return 0
	}
	out := slices.Clone(all)
	slices.SortStableFunc(out, func(a, b survivor) int {
		return cmp.Or(
			cmp.Compare(b.sub.Progress, a.sub.Progress),
			cmp.Compare(serves(b), serves(a)),
			cmp.Compare(doubt(a), doubt(b)),
			strings.Compare(a.Name, b.Name),
		)
	})
	return out
}

// newestOf is the highest progress of any survivor but target.
func newestOf(ranked []survivor, target string) topology.LSN {
	for _, s := range ranked {
		if s.Name != target {
			return s.sub.Progress
		}
	}
	return 0
}

// planGap picks the best-ranked source that has the whole gap and a slot to read it from. If there is none and rows is set,
// it falls back to copying rows from the first source that lacks only the WAL.
func planGap(p Plan, ranked []survivor, target survivor, from, to topology.LSN, rows bool) (Lane, *Refusal) {
	var first *Refusal
	var instead *Lane
	for _, s := range ranked {
		if s.Name == target.Name || s.sub.Progress < to {
			continue
		}
		lane, in := route(p.Node, s, target)
		if in == nil {
			lane.From, lane.To = from, to
			return lane, nil
		}
		if rows && instead == nil && in.onlyWALMissing() {
			// The tables have to match as for transactions.
			in = checkDecodable(p.Node, s, target, "")
			if in == nil {
				instead = &Lane{Target: target.Name, Source: s.Name, Rows: true, From: from, To: to}
				continue
			}
		}
		if first == nil {
			first = refuse(in.reason, in.node, in.remedy, "%s is missing the transactions of %s in LSN range (%s, %s]; %s has applied them, but %s",
				target.Name, p.Node, from, to, s.Name, in.why)
		}
	}
	if instead != nil {
		return *instead, nil
	}
	return Lane{}, first
}

// released names a clone to drop on node, and a gap mark to remove on target if target takes part in the plan.
type released struct{ node, target string }

// releases lists what to remove at the end of a recovery: the clones and marks of its replays, gap marks that needed no replay,
// and clones left by earlier runs, even those for a node that has been lost since.
func releases(p Plan, nodes []topology.NodeState, markOnly []survivor) []released {
	// A laggard that this plan does not heal keeps its clone.
	out := slices.DeleteFunc(clones(p.Node, nodes), func(r released) bool { return slices.Contains(p.Left, r.target) })
	for _, l := range p.Lanes {
		if len(p.Unsettled) > 0 { // the mark stays, and so does the clone that the next run reads
			out = slices.DeleteFunc(out, func(r released) bool { return r.target == l.Target })
			continue
		}
		out = append(out, released{l.Source, l.Target})
	}
	for _, s := range markOnly {
		out = append(out, released{s.Name, s.Name})
	}
	slices.SortFunc(out, func(a, b released) int {
		return cmp.Or(strings.Compare(a.target, b.target), strings.Compare(a.node, b.node))
	})
	return slices.Compact(out)
}

// clones lists the clones of origin's recoveries on the nodes.
func clones(origin string, nodes []topology.NodeState) []released {
	var out []released
	for _, n := range nodes {
		for _, s := range n.Slots {
			if s.Kind == topology.SlotClone && s.Origin == origin {
				out = append(out, released{n.Name, s.To})
			}
		}
	}
	return out
}
