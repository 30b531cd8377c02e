package conflict

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"healer/internal/sql/keyset"
)

// commit is a transaction of the model, which writes or deletes one row.
type commit struct {
	keyset.Stamp
	key               int
	inserted, deleted bool
}

// branch is one side of the model: its rows, the transactions that it has had, and those that changed a row.
type branch struct {
	rows map[int]commit
	had  map[int64]bool
	log  []commit
}

// apply does what an apply worker does: it skips the change of a missing row, and fails at a duplicate.
func (b *branch) apply(c commit) bool {
	_, there := b.rows[c.key]
	if c.inserted && there {
		return false
	}
	b.had[c.At] = true
	if !there && !c.inserted {
		return true
	}
	b.rows[c.key], b.log = c, append(b.log, c)
	if c.deleted {
		delete(b.rows, c.key)
	}
	return true
}

// version is the row with what a log shows that begins at since; 0 is none.
func (b *branch) version(key int, since int64) Version {
	v := Version{LogSince: since}
	c, there := b.rows[key]
	if there {
		v.Present, v.Stamp, v.Digest = true, c.Stamp, strconv.FormatInt(c.At, 10)
	}
	for _, c := range b.log {
		switch {
		case c.key != key || since == 0 || c.At < since:
		case there && c.inserted:
			v.Inserted = c.Stamp
		case there && c.deleted:
			v.Reinserted = true
		case !there && c.deleted:
			v.Absence, v.Stamp = Logged, c.Stamp
		}
	}
	return v
}

// histories is a mesh whose n1 was replaced by an older copy. It is its own Ledger.
type histories struct {
	sides            [2]*branch
	all              []commit
	forked, promoted int64
}

const forkKeys = 5

func (h *histories) Had(side Side, _ string, at time.Time) (had, known bool) {
	return h.sides[side].had[keyset.Micros(at)], true
}

func (h *histories) Idle(from, to time.Time) bool {
	return !slices.ContainsFunc(h.sides[Returned].log, func(c commit) bool {
		return c.Author == "n1" && c.At >= keyset.Micros(from) && c.At <= keyset.Micros(to)
	})
}

func (h *histories) now() int64 { return int64(len(h.all) + 1) }

func newHistories(rng *rand.Rand) *histories {
	mesh := &branch{rows: map[int]commit{}, had: map[int64]bool{}}
	h := &histories{sides: [2]*branch{nil, mesh}}
	write := func(b *branch, author string) commit {
		c := commit{Stamp: keyset.Stamp{At: h.now(), Author: author}, key: rng.IntN(forkKeys)}
		_, there := b.rows[c.key]
		c.inserted, c.deleted = !there, there && rng.IntN(3) == 0
		h.all = append(h.all, c)
		b.apply(c)
		return c
	}
	anybody := func(n int) {
		for range n {
			write(mesh, []string{"n1", "n2"}[rng.IntN(2)])
		}
	}
	anybody(forkKeys)
	n1 := &branch{maps.Clone(mesh.rows), maps.Clone(mesh.had), slices.Clone(mesh.log)}
	h.sides[Returned], h.forked = n1, h.now()
	anybody(rng.IntN(8))
	h.promoted = h.now()
	reads := rng.IntN(2) == 0
	for range rng.IntN(12) {
		if rng.IntN(2) == 0 {
			write(n1, "n1")
		} else if c := write(mesh, "n2"); reads {
			reads = n1.apply(c)
		}
	}
	return h
}

// Whatever both histories did: with both logs the last change of each row stands; with the survivors' log alone so does
// the change of a row that only one side has changed; and no row goes that nobody has deleted, nor one of the survivors
// without a log.
func TestForksAreMerged(t *testing.T) {
	t.Parallel()
	for seed := range uint64(3000) {
		h := newHistories(rand.New(rand.NewPCG(seed, 1))) //nolint:gosec // repeatable
		for key := range forkKeys {
			changes := slices.DeleteFunc(slices.Clone(h.all), func(c commit) bool { return c.key != key })
			by := func(side Side) bool {
				return slices.ContainsFunc(changes, func(c commit) bool { return !slices.Contains(h.sides[side.Other()].log, c) })
			}
			for _, logs := range [][2]int64{{h.forked, h.forked}, {0, h.forked}, {h.now(), h.forked}, {h.now(), h.now()}, {}} {
				theirs := h.sides[Survivors].version(key, logs[Survivors])
				s := Situation{
					Names: []string{"n1", "n2", "n3"}, Versions: []Version{h.sides[Returned].version(key, logs[Returned]), theirs, theirs},
					Touch: &keyset.Row{}, Fork: &Fork{Node: "n1", Ledger: h, Lacks: keyset.Time(h.forked), Wrote: keyset.Time(h.promoted)},
				}
				if Equal(s.Versions) {
					continue
				}
				d, last, reach := LastUpdateWins.Decide(s), changes[len(changes)-1], logs[Survivors] == h.forked
				deletes, fault := d.Winner < 0 && !d.Reason.Undecided(), ""
				switch {
				case reach && (d.Reason.Undecided() || d.Reason.Assumed()):
					fault = "no decision despite the log"
				case deletes && !slices.ContainsFunc(changes, func(c commit) bool { return c.deleted && c.At >= h.forked }):
					fault = "deleted by nobody"
				case deletes && theirs.Present && !reach:
					fault = "deleted from the survivors without a log"
				case logs[Returned] != h.forked && (!reach || by(Returned) && by(Survivors)):
				case deletes != last.deleted, !deletes && d.By != last.Stamp:
					fault = "the last change does not stand"
				}
				if fault != "" {
					t.Fatalf("seed %d, logs %v, fork %d to %d: %s: %+v for %+v", seed, logs, h.forked, h.promoted, fault, d, changes)
				}
			}
		}
	}
}

// Copies of a row without a key: o is from before the fork, t of the tail, f written on n1 since.
func TestCopiesOfAFork(t *testing.T) {
	t.Parallel()
	h := &histories{sides: [2]*branch{{had: map[int64]bool{1: true, 30: true}}, {had: map[int64]bool{1: true, 20: true}}}}
	for _, c := range []struct {
		n1, others string
		log        int64
		copies     int
		why        Reason
	}{
		{"f", "t", 5, 2, NotReceived},
		{"ft", "t", 5, 2, NotReceived}, // interrupted
		{"ft", "tf", 5, 2, NotReceived},
		{"o", "ot", 0, 2, NotReceived},
		{"f", "ot", 5, 2, OnlyChange},
		{"o", "oo", 5, 1, OnlyChange},
		{"t", "", 5, 0, OnlyChange}, // deleted after it was copied
		{"oo", "o", 0, 1, AssumedChange},
		{"o", "oo", 0, -1, DeletionUnknown},
	} {
		s := Situation{Names: []string{"n1", "n2"}, Touch: &keyset.Row{}, Fork: &Fork{Node: "n1", Ledger: h, Lacks: keyset.Time(20), Wrote: keyset.Time(30)}}
		for _, copies := range []string{c.n1, c.others} {
			var lots []Version
			for _, kind := range copies {
				lots = append(lots, Version{Present: true, Digest: "1", Stamp: keyset.Stamp{At: map[rune]int64{'o': 1, 't': 20, 'f': 30}[kind], Author: "n1"}})
			}
			s.Lots, s.Versions = append(s.Lots, lots), append(s.Versions, Version{Present: copies != "", Digest: strconv.Itoa(len(copies)), LogSince: c.log})
		}
		d, copies := Count(s), -1
		if d.Tally != nil {
			copies = d.Tally.Copies
		}
		if copies != c.copies || d.Reason != c.why {
			t.Errorf("%+v: %d copies, %s", c, copies, d.Reason)
		}
	}
}

// --prefer settles the undecided rows of a fork, and takes no new row from the other side.
func TestPreferInAFork(t *testing.T) {
	t.Parallel()
	h := &histories{sides: [2]*branch{{had: map[int64]bool{1: true}}, {had: map[int64]bool{1: true, 20: true}}}}
	for written, winner := range map[int64]int{1: -1, 20: 1} {
		d := LastUpdateWins.Decide(Situation{
			Names: []string{"n1", "n2"}, Versions: []Version{{}, row("a", at(written, "n2"))}, Touch: &keyset.Row{},
			Fork: &Fork{Node: "n1", Ledger: h}, Prefer: "n1",
		})
		if d.Winner != winner || d.Reason.Undecided() {
			t.Errorf("a row of %d: %+v", written, d)
		}
	}
}

// A row that one side has deleted and inserted anew is another row than the one that the other side still has.
func TestReinsertedIsAnotherRow(t *testing.T) {
	t.Parallel()
	h := &histories{sides: [2]*branch{{had: map[int64]bool{1: true, 30: true}}, {had: map[int64]bool{1: true, 20: true}}}}
	born := func(written, inserted int64) Version {
		v := row(strconv.FormatInt(written, 10), at(written, "n1"))
		v.Inserted = at(inserted, "n1")
		return v
	}
	for versions, want := range map[[2]Version]bool{
		{born(30, 30), born(1, 1)}:   true,
		{born(1, 1), born(20, 20)}:   true,
		{born(30, 1), born(20, 1)}:   false,
		{born(31, 30), born(30, 30)}: false, // copied by an earlier pass
	} {
		s := Situation{Names: []string{"n1", "n2"}, Versions: versions[:], Touch: &keyset.Row{}, Fork: &Fork{Node: "n1", Ledger: h}}
		if got := s.Changes(LastUpdateWins.Decide(s)); got.Reused != want {
			t.Errorf("%+v: %+v", versions, got)
		}
	}
}

// n2 lagged, and has read on from the promoted n1: only n3 has the end of the tail. n1 has no log.
func TestForkWithSurvivorsThatDiffer(t *testing.T) {
	t.Parallel()
	h := &histories{sides: [2]*branch{{had: map[int64]bool{2: true}}, {had: map[int64]bool{2: true, 5: true}}}}
	row := func(inserted, at int64) Version {
		return Version{
			Present: true, Digest: strconv.FormatInt(at, 10), LogSince: 1,
			Stamp: keyset.Stamp{At: at, Author: "n1"}, Inserted: keyset.Stamp{At: inserted, Author: "n1"},
		}
	}
	for name, c := range map[string]struct {
		n2, n3 Version
		winner int
		why    Reason
	}{
		"updated in the tail, and purged by n1": {row(2, 2), row(2, 5), -1, OnlyChange},
		"inserted in the tail":                  {Version{LogSince: 1}, row(5, 5), 2, NotReceived},
	} {
		d := LastUpdateWins.Decide(Situation{
			Names: []string{"n1", "n2", "n3"}, Versions: []Version{{}, c.n2, c.n3}, Touch: &keyset.Row{}, Strict: true,
			Fork: &Fork{Node: "n1", Ledger: h, Lacks: keyset.Time(5), Wrote: keyset.Time(7)},
		})
		if d.Winner != c.winner || d.Reason != c.why || len(d.Losers) != 2 {
			t.Errorf("%s: %+v", name, d)
		}
	}
}
