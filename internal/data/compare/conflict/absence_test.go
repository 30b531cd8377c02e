package conflict

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"healer/internal/sql/keyset"
)

// newAbsence is a mesh in which n1 has lost nothing, and both sides have gone on without each other.
func newAbsence(rng *rand.Rand) *histories {
	h := &histories{}
	write := func(b *branch, author string) {
		c := commit{Stamp: keyset.Stamp{At: h.now(), Author: author}, key: rng.IntN(forkKeys)}
		_, there := b.rows[c.key]
		c.inserted, c.deleted = !there, there && rng.IntN(2) == 0
		h.all = append(h.all, c)
		b.apply(c)
	}
	mesh := &branch{rows: map[int]commit{}, had: map[int64]bool{}}
	for range 2 * forkKeys {
		write(mesh, []string{"n1", "n2"}[rng.IntN(2)])
	}
	h.sides, h.promoted = [2]*branch{{maps.Clone(mesh.rows), maps.Clone(mesh.had), slices.Clone(mesh.log)}, mesh}, h.now()
	for range rng.IntN(16) {
		side := rng.IntN(2)
		write(h.sides[side], []string{"n1", "n2"}[side])
	}
	return h
}

// The survivors have no log, and nothing says what the node lacks. Yet no row needs a person, none that they have deleted comes
// back, and what only the node has changed stays, unless it was deposed.
func TestANodeThatWasOnlyAway(t *testing.T) {
	t.Parallel()
	for seed := range uint64(4000) {
		h := newAbsence(rand.New(rand.NewPCG(seed, 5))) //nolint:gosec // repeatable
		for key := range forkKeys {
			o, theirs := h.sides[Returned].version(key, h.promoted-1), h.sides[Survivors].version(key, 0)
			if !o.differs(theirs) {
				continue
			}
			stands := func(r Return) Side {
				d := LastUpdateWins.Decide(Situation{
					Names: []string{"n1", "n2"}, Versions: []Version{o, theirs}, Touch: &keyset.Row{}, Strict: true,
					Fork: &Fork{Node: "n1", Ledger: h, Wrote: keyset.Time(h.promoted), Return: r},
				})
				if len(d.Losers) != 1 {
					t.Fatalf("seed %d, key %d: no decision: %+v", seed, key, d)
				}
				return Side(d.Losers[0]).Other() //nolint:gosec // 0 or 1
			}
			own, others := h.lastOf(Returned, key), h.lastOf(Survivors, key)
			want := Survivors
			if own > others && (theirs.Present || others < h.promoted) || !theirs.Present && o.Inserted.At >= h.promoted {
				want = Returned
			}
			if got := stands(Away); got != want {
				t.Fatalf("seed %d, key %d: side %d stands, want %d: %+v and %+v", seed, key, got, want, o, theirs)
			}
			if stands(Deposed) != Survivors {
				t.Fatalf("seed %d, key %d: a deposed primary's version stands", seed, key)
			}
		}
	}
}
