package role

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/internal/primary"
	"healer/internal/rules/term"
)

// stranded reports whether every node that is up was deposed or behind, so that none knows which rows are right.
func (s *step) stranded() bool {
	if s.View.Node != "" {
		return false
	}
	up := s.reachable()
	return len(up) > 0 && !slices.ContainsFunc(up, func(n string) bool { return !term.Unverified(s.World.Observation, n) })
}

// absolve lets this node rejoin with all its transactions, so that its rows count for the others. If it was the latest primary,
// the marks about it are out of date: they are on a node that has missed its term, or are those of a successor that never served.
func (s *step) absolve() {
	if !s.stranded() {
		s.strandedSince = time.Time{}
		return
	}
	s.strandedSince = cmp.Or(s.strandedSince, s.Now)
	if !s.own.Reachable || !s.forced() && !s.wasLatestPrimary() {
		return
	}
	var marks []primary.Mark
	for _, on := range s.World.Observation.Nodes {
		for _, o := range on.OwedTo(s.node) {
			_, deposed := term.ParseDeposed(o)
			_, behind := term.ParseBehind(o)
			if deposed || behind {
				marks = append(marks, primary.Mark{On: on.Name, Node: s.node, Rows: o.Rows})
			}
		}
	}
	if t := s.task(Unmark, "stranded"); s.readSince(t.ended) {
		s.start(t, t.ended.Add(checkEvery), Action{Marks: marks, Limit: nodeLimit})
	}
}

// wasLatestPrimary reports whether a majority of the agents, and the servers, know of no later term than this node's.
func (s *step) wasLatestPrimary() bool {
	if v := s.View; v.Served.Node != s.node || v.Voters < v.Needed {
		return false
	}
	last, _ := s.recordedTerms(latest(s.strandedSince, s.Now.Add(-recheckEvery)))
	return len(last) == 1 && last[0].Node == s.node
}

// whyStranded names the nodes that could tell which rows are right, and the one that has most of their transactions.
func (s *step) whyStranded() (why, remedy string) {
	obs, up := s.World.Observation, s.reachable()
	awaited := slices.DeleteFunc(without(obs.Names(), up...), func(n string) bool { return term.Unverified(obs, n) })
	why = fmt.Sprintf("only %s can be reached, and each of them is a replaced primary or was lagging when the primary changed", strings.Join(up, ", "))
	remedy = cmp.Or(HealingHeldUp(s.World.Orders), "wait until their rows have been compared")
	if len(awaited) > 0 {
		remedy = "start " + strings.Join(awaited, " or ") + ", which may have later transactions"
	}
	return why, remedy + "; to continue without the missing transactions: " + forceCommand(cmp.Or(primary.Ahead(s.World, up[0], awaited, up), up[0]))
}
