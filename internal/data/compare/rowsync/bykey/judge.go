package bykey

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"healer/internal/data/compare/conflict"
)

// judgeAll compares the suspects again, each time after a barrier, until all are decided.
// It returns those that did not settle within the allowed rounds.
func (v *Verifier) judgeAll(ctx context.Context, suspects []*Suspect) ([]*Suspect, error) {
	for round := 0; len(suspects) > 0 && round < v.Policy.Rounds+v.duels.overtime(); round++ {
		// Unblocking apply workers needs the repair origins meanwhile.
		if err := v.Release(ctx); err != nil {
			return nil, err
		}
		if err := v.barrier(ctx); err != nil {
			return nil, fmt.Errorf("barrier: %w", err)
		}
		if err := v.judgeTables(ctx, suspects); err != nil {
			return nil, err
		}
		// Rows that may have to be deleted come first.
		again := slices.DeleteFunc(slices.Clone(suspects), func(s *Suspect) bool { return s.closed || slices.Contains(v.added, s) })
		suspects, v.added = append(v.added, again...), nil
	}
	return suspects, nil
}

// judgeTables reads the suspects again after a barrier, and judges them. A repair may change rows of other tables, so
// these are read together only if there is none.
func (v *Verifier) judgeTables(ctx context.Context, suspects []*Suspect) error {
	byTable := map[*Compared][]*Suspect{}
	for _, s := range suspects {
		s.barriers++
		byTable[s.Table] = append(byTable[s.Table], s)
	}
	v.judged = suspects
	if v.Policy.ReportOnly {
		if err := v.Read(ctx, toReadAgain(suspects)); err != nil {
			return err
		}
	}
	for _, t := range v.tables {
		if !v.Policy.ReportOnly {
			if err := v.Read(ctx, toReadAgain(byTable[t])); err != nil {
				return err
			}
		}
		if err := v.judge(ctx, t, byTable[t]); err != nil {
			return err
		}
	}
	err := v.writeQueued(ctx)
	v.postponeDependent(suspects)
	return err
}

// toReadAgain leaves out the rows that are judged by their first reading.
func toReadAgain(all []*Suspect) []*Suspect {
	return slices.DeleteFunc(slices.Clone(all), func(s *Suspect) bool { return s.barriers == 1 && s.repairs == 0 && s.onlySidesDiffer() })
}

// judge repairs the confirmed differences among suspects of a table that were just read. It closes the
// cases that need no further round.
func (v *Verifier) judge(ctx context.Context, t *Compared, suspects []*Suspect) error {
	suspects, err := v.withoutDeferred(ctx, t, suspects)
	if err != nil {
		return err
	}
	var confirmed []*Suspect
	for _, s := range suspects {
		switch s.spendDoubt(); {
		case s.agreed():
			s.closeEqual()
		case s.barriers >= s.proof(): // else it is being written, or may be
			confirmed = append(confirmed, s)
		}
	}
	confirmed, err = v.examine(ctx, t, confirmed, func(s *Suspect) bool {
		return !t.Whole && !t.byColumn && (t.fork == nil || !t.fork.Referenced) && s.Touch.LostClash == nil && v.Policy.Conflicts.Settled(v.Situation(s))
	})
	if err == nil && t.Whole && t.fork != nil && len(confirmed) > 0 {
		confirmed, err = t.readLots(ctx, confirmed)
	}
	if err != nil {
		return err
	}
	if v.Policy.NewTables && !t.Whole {
		for _, s := range confirmed {
			conflict.ConfirmNew(s.Dated)
		}
	}
	if err := v.closeConverted(ctx, t, confirmed); err != nil {
		return err
	}
	if err := v.findOrphans(ctx, t, confirmed); err != nil {
		return err
	}
	confirmed, merged, err := v.mergeColumns(ctx, t, t.awaitLogs(confirmed))
	if err != nil {
		return err
	}
	var todo []*Ruling
	for _, s := range confirmed {
		m := merged[s]
		if m == nil {
			m = &Ruling{Suspect: s, Verdict: v.decide(s), follows: t.byColumn && v.Policy.Conflicts.MayMerge(v.Situation(s))}
		}
		if !s.closed && v.settle(s, m.Verdict) {
			todo = append(todo, m)
		}
	}
	if !v.Policy.ReportOnly { // an undecided row would send an operator to choose a side
		if err := t.findHidden(ctx, slices.DeleteFunc(confirmed, func(s *Suspect) bool { return !s.undecided() })); err != nil {
			return err
		}
	}
	return v.enqueue(ctx, t, todo, v.Policy.Repairing)
}

func (s *Suspect) closeEqual() {
	if s.closed, s.equal = true, true; s.divergent {
		s.Table.report.Repaired++
	}
}

// settle reports whether a confirmed difference is to be repaired now. Otherwise it closes the case.
func (v *Verifier) settle(s *Suspect, d conflict.Verdict) (repair bool) {
	if conflict.Equal(s.Versions) && len(d.Losers) == 0 { // else all have a version that has to go
		s.closeEqual()
		return false
	}
	if s.closed = s.leftToStream(d); s.closed {
		return false
	}
	if !s.divergent || d.Reason.Undecided() || s.repairs == 0 && s.Touch.LostClash != nil {
		s.found, s.ruling, s.changes = s.readings(), d, v.Situation(s).Changes(d)
	}
	if !s.divergent {
		s.divergent = true
		s.Table.report.Differing++
	}
	switch {
	case d.Reason == conflict.SharedSequence:
		s.problem, _ = v.Situation(s).SharedNumber()
	case v.Policy.Contested && !s.Table.Whole && d.Reason != conflict.Chosen && s.contested():
		s.problem = errContested
	}
	stays := v.Policy.ReportOnly || v.Policy.Conflicts == conflict.Stop || d.Reason.Undecided()
	if s.closed = stays || s.problem != nil || s.repairs == v.Policy.Repairs; s.closed {
		v.stuck = append(v.stuck, s)
		v.reportStuck(s, d)
		return false
	}
	s.repairs++
	return true
}

// proofMissing is how many barriers a missing row has to outlast. It may have been missing at first because its
// INSERT was on its way, and then because it was deleted at once: that DELETE reaches the others by the next
// barrier.
const proofMissing = 2

// proof is how many barriers the versions of a row have to outlast before they are a difference. A version that
// exists is known again. Copies of a row without a key come and go like a missing row.
func (s *Suspect) proof() int {
	if s.Table.Whole || s.missing() && !s.onlySidesDiffer() {
		return proofMissing
	}
	return 1
}

func (s *Suspect) missing() bool {
	return slices.ContainsFunc(s.Versions, func(v conflict.Version) bool { return !v.Present })
}

// leftToStream reports whether a survivor that is Apart wrote the row last, or may have
// deleted it: then the others get that over its stream. A row that was removed there to unblock an apply worker
// would not come back.
func (s *Suspect) leftToStream(d conflict.Verdict) bool {
	if s.Table.Whole {
		return false
	}
	deleted := d.Winner < 0 && !d.Reason.Undecided()
	for i, r := range s.Table.On {
		switch has := s.Dated[i]; {
		case !r.Apart:
		case has.Present && has.Stamp.Author == r.Node,
			!has.Present && !slices.Contains(s.Touch.Taken, r.Node) && (!deleted || d.By.Author == r.Node):
			return true
		}
	}
	return false
}

// errContested is why a row that several nodes have written is not repaired.
var errContested = errors.New("several nodes have written it: choose by --source or --conflicts which version stays")

// contested reports whether different nodes wrote the versions of the row, as far as
// their authors are known.
func (s *Suspect) contested() bool {
	first := s.Dated[slices.IndexFunc(s.Dated, func(v conflict.Version) bool { return v.Present })]
	return slices.ContainsFunc(s.Dated, func(v conflict.Version) bool {
		return v.Present && (v.Write().Author != first.Write().Author || v.Write().Author == "") && v.Digest != first.Digest
	})
}
