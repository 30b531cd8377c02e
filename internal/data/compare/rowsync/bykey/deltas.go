package bykey

import (
	"context"
	"slices"

	"healer/internal/data/compare/conflict"
)

// This file decides about rows with Spock's delta-apply columns. Those are sums, which are audited and corrected
// first, however often clients write them. A version is chosen only for the other columns.

// sumState is what a comparison has found out about the sums of a row.
type sumState struct {
	// rounds counts the rounds in which the row was open, and unexplained its last audits that found no explanation.
	rounds, unexplained int
	// known is set if the last audit has explained all differences. unknown is set if Suspect.Versions differ in a sum
	// that cannot be corrected.
	known, unknown bool
	// others has the digests of the other columns of Suspect.Versions, if only those are to be decided.
	others []string
}

// deltaColumns returns the compared columns that some replica applies as deltas.
func (t *Compared) deltaColumns() []string {
	var all []string
	for _, r := range t.On {
		all = append(all, r.Tab.Deltas()...)
	}
	if t.Whole || all == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(t.Columns), func(c string) bool { return !slices.Contains(all, c) })
}

// keeps reports whether a row that is overwritten keeps its own value of a column. A sum is only replaced where an
// operator or the primary's history has chosen whole rows.
func (m *Decision) keeps(column string) bool {
	return slices.Contains(m.Table.deltas, column) && (m.sums.known || !m.Reason.Dictated())
}

func (v *Verifier) auditsSums(t *Compared) bool {
	if t.readmitsDeposed() && v.postponesSums(t) {
		return false
	}
	return len(t.deltas) > 0 && v.Policy.Source == ""
}

// readmitsDeposed reports whether a former primary is readmitted. It gets whole rows, which rids it of its own amounts.
// Only the rows that never stand still for that are audited.
func (t *Compared) readmitsDeposed() bool { return t.fork != nil && t.fork.Return == conflict.Deposed }

// deposed reports whether a replica is that former primary.
func (t *Compared) deposed(at int) bool { return t.readmitsDeposed() && t.Names[at] == t.fork.Node }

// postponesSums reports whether two histories are still being reconciled. What each side misses is only certain once
// they replicate again.
func (v *Verifier) postponesSums(t *Compared) bool {
	return t.fork != nil && (v.Policy.ReportOnly || t.separate())
}

// doubtsSums reports whether even equal rows are audited: each side may have added the same amount.
func (v *Verifier) doubtsSums(t *Compared) bool {
	return t.fork != nil && !t.readmitsDeposed() && v.auditsSums(t) && !v.postponesSums(t)
}

// settleSums audits and corrects the open rows. It returns those of the confirmed ones that still need a verdict.
func (v *Verifier) settleSums(ctx context.Context, t *Compared, all, confirmed []*Suspect) ([]*Suspect, error) {
	if !v.auditsSums(t) {
		return confirmed, nil
	}
	var due, busy, left []*Suspect
	for _, s := range all {
		s.sums.rounds++
		_, chosen := s.chosen()
		switch {
		case s.closed:
		case chosen, s.holders() < 2, t.readmitsDeposed() && s.confirmed():
			v.doubtCopy(s)
			if s.confirmed() {
				left = append(left, s)
			}
		case s.confirmed(), s.doubts > 0:
			due = append(due, s)
		case s.sums.rounds >= busyAfter && !s.sums.known:
			busy = append(busy, s)
		}
	}
	if len(due) == 0 && t.fork == nil { // most busy rows differ only by what is in flight
		rows, err := v.audit(ctx, t, busy, true)
		if err != nil {
			return nil, err
		}
		busy = nil
		for _, row := range rows {
			if row.known() && !row.wrong() {
				v.explained(row)
			} else {
				busy = append(busy, row.Suspect)
			}
		}
	}
	open, err := v.correctSums(ctx, t, append(due, busy...))
	return append(left, open...), err
}

// correctSums audits rows by the whole histories, and returns those that need a verdict now.
func (v *Verifier) correctSums(ctx context.Context, t *Compared, all []*Suspect) (open []*Suspect, _ error) {
	if len(all) == 0 {
		return nil, nil
	}
	unlock, err := v.lockSums(ctx, t)
	defer unlock()
	if err != nil {
		return nil, err
	}
	rows, err := v.audit(ctx, t, all, false)
	if err != nil {
		return nil, err
	}
	var todo []*Decision
	for _, row := range rows {
		row.sums = sumState{rounds: row.sums.rounds, unexplained: row.sums.unexplained}
		switch {
		case row.some(func(a conflict.Audit) bool { return a.Moving }):
			continue
		case row.wrong() && !v.postponesSums(t):
			todo = append(todo, v.corrections(row)...)
			continue
		case row.known():
			v.explained(row)
		default:
			v.unexplained(row)
		}
		if !row.closed && row.steady() {
			open = append(open, row.Suspect)
		}
	}
	return open, v.enqueue(ctx, t, todo, v.Policy.Repairing)
}

func (s *Suspect) holders() (n int) {
	for _, v := range s.Versions {
		if v.Present {
			n++
		}
	}
	return n
}

// doubtCopy has a missing row audited once it is copied, because the copy may have transactions that are to arrive.
func (v *Verifier) doubtCopy(s *Suspect) {
	if s.missing() && !v.postponesSums(s.Table) {
		s.doubts = mostDoubts
	}
}

// steady reports whether the audited values are those of a confirmed difference.
func (a *audited) steady() bool { return !a.changed && a.confirmed() }

// explained handles a row whose sums need no correction now.
func (v *Verifier) explained(row *audited) {
	row.sums.unexplained = 0
	row.doubts = 0
	v.doubtCopy(row.Suspect)
	others := row.digests(false)
	onlySums := alike(others) && row.Touch.LostClash == nil
	if onlySums && v.undelivered(row) {
		row.sums.unknown = true
		return
	}
	row.sums.known = true
	if onlySums {
		row.closeEqual()
	} else if row.steady() {
		row.sums.others = others
	}
}

// undelivered reports whether sums differ by transactions that no barrier has brought, and that no plan is about to.
func (v *Verifier) undelivered(row *audited) bool {
	if v.contests || row.Table.fork != nil {
		return false
	}
	return row.steady() && !alike(row.digests(true))
}

// unexplained handles a row about whose sums the WAL proves nothing.
func (v *Verifier) unexplained(row *audited) {
	row.doubts = 0
	if row.agreed() {
		row.closeEqual()
		return
	}
	row.sums.unknown = !alike(slices.DeleteFunc(row.digests(true), func(digest string) bool { return digest == "" }))
	if row.audits == nil || row.missing() {
		return
	}
	// An audit allows for what is in flight, so a busy row need not stand still to be reported.
	row.sums.unexplained++
	if row.sums.unexplained >= busyAfter && !row.steady() {
		row.Dated = slices.Clone(row.Versions)
		v.recordVerdict(row.Suspect, conflict.UnknownSum())
	}
}

func alike(digests []string) bool {
	return !slices.ContainsFunc(digests, func(d string) bool { return d != digests[0] })
}
