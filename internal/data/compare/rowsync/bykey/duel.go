package bykey

import (
	"context"
	"fmt"
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/keyset"
)

// Live nodes may each have a row with the same unique value, so that neither can be given the other's. The row in the
// way of a repair is first compared by itself, because it may only be outdated. If both versions stand, they have a duel.

// WithDuels returns the policy for live nodes that replicate all rows of the compared tables: of two rows with one unique
// value, the one that was written last stays. Rows may then be repaired that the caller has not named.
func WithDuels(p Policy) Policy {
	p.duels = p.Source == ""
	return p
}

// duelRounds is how many rounds a comparison gets in addition once a row is in the way: that row has to outlast its own
// barriers, then the loser goes, and both are read again.
const duelRounds = 8

// tableRow is a row of a table.
type tableRow struct {
	table *Compared
	key   string
}

// duels is what a comparison knows of rows that are in each other's way.
type duels struct {
	// named are the differing rows that the caller has named, met those that were found in their way.
	named, met []*Suspect
	// known has both; it is nil until a row is in the way.
	known map[tableRow]*Suspect
}

// overtime is how many rounds the comparison gets beyond those of its policy.
func (d *duels) overtime() int {
	if d.known == nil {
		return 0
	}
	return duelRounds
}

// rivalOf returns the row in the way of an edit. One that is new is compared from the next round on.
func (v *Verifier) rivalOf(f refusal) *Suspect {
	if v.duels.known == nil {
		v.duels.known = map[tableRow]*Suspect{}
		for _, s := range v.duels.named {
			v.duels.known[tableRow{s.Table, s.Key.ID()}] = s
		}
	}
	row := tableRow{f.Table, f.other.ID.ID()}
	if v.duels.known[row] == nil {
		s := &Suspect{Table: f.Table, Key: f.other.ID, Touch: &keyset.Row{}}
		v.duels.known[row], v.duels.met, v.added = s, append(v.duels.met, s), append(v.added, s)
	}
	return v.duels.known[row]
}

// challenge handles an edit that is refused because another row has its unique value. taken has all such edits of the round.
func (v *Verifier) challenge(ctx context.Context, f refusal, taken map[place]refusal) error {
	rival := v.rivalOf(f)
	back, mutual := taken[place{f.Table.On[f.Winner], rival.Key.ID()}]
	switch {
	case f.problem != nil:
	case rival.closed || rival.problem != nil || rival == f.Suspect:
		f.problem, f.blockedBy = f.err, f.other
	case !mutual || slices.Contains(back.Losers, f.loser), f.Touch.Beaten(f.By), rival.Touch.Beaten(back.By):
		f.repairs = min(f.repairs, 1) // it waits until one of them is repaired, and this attempt does not count
	default:
		return v.duel(ctx, [2]refusal{f, back})
	}
	return nil //nolint:nilerr // a row's problem does not end the comparison
}

// duel decides between two rows of which each is refused where the other one is. The loser's write is taken back in the
// next round: the row gets the version that another node still has, or is deleted.
func (v *Verifier) duel(ctx context.Context, sides [2]refusal) error {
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
			why = fmt.Errorf("%w. Or %s, and repair again", loser.problem, keepBoth)
		}
	}
	for _, f := range sides {
		if f.repairs = min(f.repairs, 1); why != nil {
			f.problem, f.blockedBy = fmt.Errorf("%w; both rows stay: %w", f.err, why), f.other
		}
	}
	if why == nil {
		loser.repairs = 0 // what it loses counts towards the size of the repair
		loser.Touch.NoteLostClash(keyset.LostClash{Write: loser.Dated[loser.Winner].Write(), To: winner.author()})
	}
	return nil
}

// keepBoth is how an operator ends a duel without a loser.
const keepBoth = "change the value in one of the two rows, on a node that has it"

// unanswered explains a question, with its remedy; nil if there is none.
func unanswered(ask conflict.Question) error {
	const remedy = keepBoth + ", or choose whose row stays with"
	switch ask {
	case "":
		return nil
	case conflict.AskTime:
		return fmt.Errorf("nothing shows which is the later one; %s --prefer NODE", remedy)
	default:
		return fmt.Errorf("conflicts are left to you; %s --conflicts last_update_wins", remedy)
	}
}

// findDependents gives a problem to a row with children that no node would have any more without its winning version.
func (m *Ruling) findDependents(ctx context.Context) error {
	gone := &Ruling{Suspect: m.Suspect, Verdict: conflict.Verdict{Winner: -1}}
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
