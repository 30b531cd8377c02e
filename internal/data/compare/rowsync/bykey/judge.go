package bykey

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"healer/internal/data/compare/conflict"
)

// judgeAll compares the suspects in rounds, each after a barrier (a wait until all nodes have applied each other's commits),
// until all are decided. It returns those that were still changing after the last allowed round.
func (v *Verifier) judgeAll(ctx context.Context, suspects []*Suspect) ([]*Suspect, error) {
	for round := 0; len(suspects) > 0 && round < v.Policy.Rounds+v.duplicates.extraRounds(); round++ {
		// Release the repair origins: unblocking an apply worker during the barrier needs them.
		if err := v.Release(ctx); err != nil {
			return nil, err
		}
		if err := v.barrier(ctx); err != nil {
			return nil, fmt.Errorf("cannot compare rows until replication has caught up: %w", err)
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

// judgeTables reads the suspects again after a barrier, and judges them. A repair may change rows of other tables, so the
// tables are read together only if nothing is repaired.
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

// toReadAgain returns the rows that must be read again. For the others the first read is enough; see onlySidesDiffer.
func toReadAgain(all []*Suspect) []*Suspect {
	return slices.DeleteFunc(slices.Clone(all), func(s *Suspect) bool { return s.barriers == 1 && s.repairs == 0 && s.onlySidesDiffer() })
}

// judge takes suspects of one table that were just read, and repairs those whose difference is confirmed. It closes the
// suspects that need no further round.
func (v *Verifier) judge(ctx context.Context, t *Compared, suspects []*Suspect) error {
	suspects, err := v.withoutDeferred(ctx, t, suspects)
	if err != nil {
		return err
	}
	var confirmed []*Suspect
	for _, s := range suspects {
		s.spendDoubt()
		switch {
		case s.agreed():
			s.closeEqual()
		case s.confirmed(): // else it is being written, or may be
			confirmed = append(confirmed, s)
		}
	}
	confirmed, err = v.settleSums(ctx, t, suspects, confirmed)
	if err != nil {
		return err
	}
	if err := v.closeReplaced(ctx, t, suspects); err != nil {
		return err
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
	var todo []*Decision
	for _, s := range confirmed {
		m := merged[s]
		if m == nil {
			m = &Decision{Suspect: s, Verdict: v.decide(s), follows: t.byColumn && v.Policy.Conflicts.MayMerge(v.Situation(s))}
		}
		if !s.closed && v.recordVerdict(s, m.Verdict) {
			todo = append(todo, m)
		}
	}
	if !v.Policy.ReportOnly { // rule out a corrupt index before an operator is asked to choose
		if err := t.findHidden(ctx, slices.DeleteFunc(confirmed, func(s *Suspect) bool { return !s.undecided() })); err != nil {
			return err
		}
	}
	return v.enqueue(ctx, t, todo, v.Policy.Repairing)
}

func (s *Suspect) closeEqual() {
	s.closed, s.equal = true, true
	if s.divergent {
		s.Table.report.Repaired++
	}
}

// recordVerdict records the verdict for a confirmed difference, and reports whether the row is to be repaired now. If not, it
// closes the suspect.
func (v *Verifier) recordVerdict(s *Suspect, d conflict.Verdict) (repair bool) {
	if conflict.Equal(s.Versions) && len(d.Losers) == 0 { // with losers, all nodes have a version that must be replaced
		s.closeEqual()
		return false
	}
	s.closed = s.leftToStream(d)
	if s.closed {
		return false
	}
	if !s.divergent || d.Reason.Undecided() || s.repairs == 0 && s.Touch.LostClash != nil {
		s.found, s.verdict, s.changes = s.readings(), d, v.Situation(s).Changes(d)
	}
	if !s.divergent {
		s.divergent = true
		s.Table.report.Differing++
	}
	switch {
	case d.Reason == conflict.SharedSequence:
		s.problem, _ = v.Situation(s).SharedNumber()
	case d.Reason == conflict.ByDelta: // nobody's write is lost
	case v.Policy.Contested && !s.Table.Whole && d.Reason != conflict.Chosen && s.contested():
		s.problem = errContested
	}
	stays := v.Policy.ReportOnly || v.Policy.Conflicts == conflict.Stop || d.Reason.Undecided()
	s.closed = stays || s.problem != nil || s.repairs == v.Policy.Repairs
	if s.closed {
		v.stuck = append(v.stuck, s)
		v.reportStuck(s, d)
		return false
	}
	s.repairs++
	return true
}

// barriersIfMissing is for how many barriers a row must stay missing. One is not enough: the row may be missing first because
// its INSERT is in transit, and then because it was deleted right away. That DELETE reaches the other nodes by the next
// barrier.
const barriersIfMissing = 2

// barriersNeeded returns for how many barriers the versions of a row must stay unchanged to count as a difference. One is
// enough for an existing version, which can be recognised. Copies of a row without a key can appear and disappear unnoticed,
// like a missing row.
func (s *Suspect) barriersNeeded() int {
	if s.Table.Whole || s.missing() && !s.onlySidesDiffer() {
		return barriersIfMissing
	}
	return 1
}

func (s *Suspect) confirmed() bool { return s.barriers >= s.barriersNeeded() }

func (s *Suspect) missing() bool {
	return slices.ContainsFunc(s.Versions, func(v conflict.Version) bool { return !v.Present })
}

// leftToStream reports whether a survivor from which the others do not replicate yet (Peer.Apart) wrote the row last, or may have
// deleted it. The other nodes will then get that change by replication. This excludes a row that was removed there to unblock an
// apply worker, which replication would not bring back.
func (s *Suspect) leftToStream(d conflict.Verdict) bool {
	if s.Table.Whole || d.Reason == conflict.ByDelta {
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
var errContested = errors.New("several nodes have written this row: choose the version to keep with --source or --conflicts")

// contested reports whether the versions of the row have different or unknown origins.
func (s *Suspect) contested() bool {
	first := s.Dated[slices.IndexFunc(s.Dated, func(v conflict.Version) bool { return v.Present })]
	return slices.ContainsFunc(s.Dated, func(v conflict.Version) bool {
		return v.Present && (v.Write().Author != first.Write().Author || v.Write().Author == "") && v.Digest != first.Digest
	})
}
