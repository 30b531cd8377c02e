package bykey

import (
	"context"
	"fmt"
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/integrity"
	"healer/internal/sql/keyset"
)

// Two live nodes may each have a different row with the same unique value, so that neither can be given the other's row. The
// row that blocks a repair is first compared on its own, because it may simply be outdated. If both rows are current, they are
// duplicates, and one of them has to lose.

// WithDuplicateResolution returns a policy under which, of two rows with the same unique value, the one written last is kept.
// It is for live nodes that replicate all rows of the compared tables. The comparison may then repair rows that the caller has
// not listed.
func WithDuplicateResolution(p Policy) Policy {
	p.resolvesDuplicates = p.Source == ""
	return p
}

// duplicateRounds is how many extra rounds a comparison gets once a row blocks a repair. That row has to be confirmed by its own
// waits for replication, then the loser is removed, and then both are read again.
const duplicateRounds = 8

// tableRow is a row of a table.
type tableRow struct {
	table *Compared
	key   string
}

// duplicateRows tracks the rows of a comparison that block each other with a unique value.
type duplicateRows struct {
	// named holds the differing rows that the caller has listed, and met the rows that were found to block their repair.
	named, met []*Suspect
	// known indexes the rows of both lists. It is nil until a row blocks a repair.
	known map[tableRow]*Suspect
}

// extraRounds returns how many rounds the comparison gets in addition to those of its policy.
func (d *duplicateRows) extraRounds() int {
	if d.known == nil {
		return 0
	}
	return duplicateRounds
}

// rivalOf returns the row that blocks an edit. If that row is new to the comparison, it is compared from the next round on.
func (v *Verifier) rivalOf(f refusal) *Suspect {
	if v.duplicates.known == nil {
		v.duplicates.known = map[tableRow]*Suspect{}
		for _, s := range v.duplicates.named {
			v.duplicates.known[tableRow{s.Table, s.Key.ID()}] = s
		}
	}
	row := tableRow{f.Table, f.other.ID.ID()}
	if v.duplicates.known[row] == nil {
		s := &Suspect{Table: f.Table, Key: f.other.ID, Touch: &keyset.Row{}}
		v.duplicates.known[row], v.duplicates.met, v.added = s, append(v.duplicates.met, s), append(v.added, s)
	}
	return v.duplicates.known[row]
}

// handleTakenValue handles an edit that was rejected because another row has its unique value. taken holds all such edits of
// this round.
func (v *Verifier) handleTakenValue(ctx context.Context, f refusal, taken map[place]refusal) error {
	rival := v.rivalOf(f)
	back, mutual := taken[place{f.Table.On[f.Winner], rival.Key.ID()}]
	switch {
	case f.problem != nil:
	case rival.closed || rival.problem != nil || rival == f.Suspect:
		f.problem, f.blockedBy = f.err, f.other
	case !mutual || slices.Contains(back.Losers, f.loser), f.Touch.Beaten(f.By), rival.Touch.Beaten(back.By):
		f.repairs = min(f.repairs, 1) // wait until one of them is repaired; this attempt does not count
	default:
		return v.resolveDuplicate(ctx, [2]refusal{f, back})
	}
	return nil //nolint:nilerr // a row's problem does not end the comparison
}

// resolveDuplicate chooses between two rows that are each rejected on the node that has the other. The loser's write is
// reverted in the next round: the row gets the version that another node still has, or is deleted.
func (v *Verifier) resolveDuplicate(ctx context.Context, sides [2]refusal) error {
	policy, rivals := conflict.LastUpdateWins, [2]conflict.Rival{}
	if v.Policy.Contested {
		policy = conflict.Stop
	}
	for i, f := range sides {
		rivals[i].Version = f.Dated[f.Winner]
	}
	first, _, ask := policy.Duel(rivals[0], rivals[1])
	if at := slices.Index(sides[0].Table.Names, v.Policy.Prefer); ask == conflict.AskTime && at >= 0 {
		for i, f := range sides {
			rivals[i].Kept = !slices.Contains(f.Losers, at)
		}
		first, _, ask = policy.Duel(rivals[0], rivals[1])
	}
	winner, loser := sides[0], sides[1]
	if !first {
		winner, loser = loser, winner
	}
	why := unanswered(ask)
	if why == nil {
		if err := loser.findDependents(ctx); err != nil {
			return err
		}
		if loser.problem != nil {
			why = fmt.Errorf("the row that loses the conflict cannot be removed, because %s; %s",
				integrity.WithoutRemedy(loser.problem), keepBoth)
		}
	}
	for _, f := range sides {
		f.repairs = min(f.repairs, 1)
		if why != nil {
			f.problem, f.blockedBy = fmt.Errorf("%w. Each of the two rows stays on its own node: %w", f.err, why), f.other
		}
	}
	if why == nil {
		loser.repairs = 0 // what it loses counts towards the size of the repair
		loser.Touch.NoteLostClash(keyset.LostClash{Write: loser.Dated[loser.Winner].Write(), To: winner.author()})
	}
	return nil
}

// keepBoth tells an operator how to resolve a duplicate without losing either row.
const keepBoth = "change the unique value in one of the two rows, on a node that has it"

// unanswered returns an error that explains the question and how to answer it; nil if there is no question.
func unanswered(ask conflict.Question) error {
	const remedy = keepBoth + ", or choose which row to keep by passing"
	switch ask {
	case "":
		return nil
	case conflict.AskTime:
		return fmt.Errorf("their commit timestamps do not show which of the two rows was written later; %s --prefer NODE", remedy)
	default:
		return fmt.Errorf("the conflict policy is \"stop\", so Healer does not choose between the two rows; %s --conflicts last_update_wins", remedy)
	}
}

// findDependents sets the row's problem if it has children, and would exist on no node once its winning version is reverted.
func (m *Decision) findDependents(ctx context.Context) error {
	gone := &Decision{Suspect: m.Suspect, Verdict: conflict.Verdict{Winner: -1}}
	for at, version := range m.Versions {
		switch {
		case !version.Present:
		case slices.Contains(m.Losers, at):
			return nil
		default:
			gone.Losers = append(gone.Losers, at)
		}
	}
	return gone.findChildren(ctx)
}
