package rowsync

import "healer/internal/data/compare/rowsync/bykey"

// Winner says which version of a differing row is right. Either the evidence decides, or one node's rows win whatever it shows.
// The two are separate types, so that a node cannot be combined with rules that apply only to evidence.
//
// A comparison that does not repair still reports the winner.
type Winner interface {
	// Policy returns the rules in the form that package bykey needs.
	Policy() bykey.Policy
}

// ByEvidence lets the last update or deletion win, as far as commit timestamps and WAL show which that is.
type ByEvidence struct {
	// Strict leaves a row undecided if deciding it would take an assumption.
	Strict bool
	// Prefer names a node whose version wins where the evidence does not decide.
	Prefer string
	// Contested leaves a row unrepaired if different nodes wrote its versions.
	Contested bool
	// NewTables says that nothing was restored into the tables, so every commit timestamp is that of a real write.
	NewTables bool
}

// Policy implements Winner.
func (e ByEvidence) Policy() bykey.Policy {
	return bykey.Policy{Strict: e.Strict, Prefer: e.Prefer, Contested: e.Contested, NewTables: e.NewTables}
}

// Source names a node whose rows win, even against later writes. Rows that it lacks are deleted.
type Source string

// Policy implements Winner.
func (s Source) Policy() bykey.Policy { return bykey.Policy{Source: string(s)} }

// Successor names a node that has the history of a deposed primary's successors. Its rows win as those of a Source do, but by
// package conflict's rule for deposed primaries, which is also the reason that is reported.
type Successor string

// Policy implements Winner.
func (s Successor) Policy() bykey.Policy { return bykey.AfterDeposal(string(s)) }

// policy returns the part of the options that applies when rows are compared by key.
func (o Options) policy() (p bykey.Policy) {
	if o.Winner != nil {
		p = o.Winner.Policy()
	}
	p.Rounds, p.ReportOnly, p.Replaced, p.Repairing = o.Rounds, !o.Repair, o.Replaced, o.Repairing
	return bykey.WithReplicated(p, o.Replicated)
}
