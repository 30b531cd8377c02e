package conflict

import (
	"fmt"
	"math/big"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"healer/internal/sql/keyset"
)

// deposit is a transaction whose LSN is its commit time.
func deposit(author string, at, amount int64) Entry {
	return Entry{By: keyset.Stamp{At: at, Author: author}, LSN: uint64(max(at, 0)), Amount: big.NewRat(amount, 1)}
}

func (e Entry) as(kind EntryKind) Entry {
	e.Kind = kind
	return e
}

func correctedBy(amount, first, last int64) Entry {
	return Entry{Kind: Corrected, Amount: big.NewRat(amount, 1), Span: keyset.Span{First: first, Last: last}}
}

// holds is an account whose links have passed all transactions.
func holds(value int64, entries ...Entry) Account {
	progress := map[string]uint64{"n1": 1000, "n2": 1000, "n3": 1000, "n4": 1000}
	return Account{Value: big.NewRat(value, 1), Entries: entries, Progress: progress}
}

func (a Account) but(change func(*Account)) Account {
	change(&a)
	return a
}

func TestAuditSum(t *testing.T) {
	t.Parallel()
	ten, five := deposit("n1", 10, 10), deposit("n2", 20, 5)
	a, b, c, d := deposit("n1", 10, 1), deposit("n2", 11, 1), deposit("n1", 20, 1), deposit("n2", 21, 1)
	late := func(a *Account) { a.Progress["n1"] = 0 }
	away := func(a *Account) { a.Unsent = 20 }
	deposed := func(a *Account) { a.Deposed = true }
	numbered := func(a *Account) { a.Numbered = true }
	short := func(a *Account) { a.Since = 15 }
	for name, test := range map[string]struct {
		accounts     []Account
		prefer, want string
	}{
		"missed":         {[]Account{holds(115, ten, five), holds(105, five)}, "", "115 115"},
		"applied twice":  {[]Account{holds(110, ten), holds(120, ten, ten)}, "", "110 110"},
		"equal by luck":  {[]Account{holds(101, a), holds(101, b)}, "", "102 102"},
		"in flight":      {[]Account{holds(115, ten, five), holds(105, five).but(late)}, "", "115 105"},
		"lost by origin": {[]Account{holds(100), holds(110, ten)}, "", "110 110"},
		"arrives while it is read": {
			[]Account{holds(110, ten), holds(100).but(func(a *Account) { a.Later = []Entry{ten} })}, "", "110 100",
		},
		"corrected by hand":  {[]Account{holds(115, ten, five), holds(115, five)}, "", "115 115"},
		"older than the WAL": {[]Account{holds(115, ten, five), holds(105, five).but(short)}, "", "unknown"},
		"preferred":          {[]Account{holds(110).but(short), holds(105, five)}, "n1", "115 115"},
		"after a long absence": {
			[]Account{holds(110).but(short), holds(105, five).but(away)}, "", "115 115",
		},
		"corrected on one node so far": {
			[]Account{holds(115, ten, correctedBy(5, 20, 20)), holds(105, five)}, "", "115 115",
		},
		"the WAL begins among what was corrected": {
			[]Account{holds(104, c, correctedBy(2, 11, 21)).but(short), holds(104, b, d, correctedBy(2, 10, 20))},
			"", "104 104",
		},
		"copied with what is in flight": {
			[]Account{holds(110, ten), holds(110, Entry{Kind: Copied}).but(late)}, "", "110 100",
		},
		"inserted after a long absence, and copied": {
			[]Account{holds(15, Entry{Kind: Copied}, deposit("n1", 30, 10)), holds(5, five.as(Opened)).but(away)}, "", "15 15",
		},
		"two upserts, each of which the other node has missed": {
			[]Account{holds(10, ten.as(Opened)), holds(5, five.as(Opened))}, "", "15 15",
		},
		"two upserts, of which one node has repeated one": {
			[]Account{holds(15, ten.as(Opened), five), holds(25, five.as(Opened), ten, ten)}, "", "15 15",
		},
		"two rows with one number": {
			[]Account{holds(10, ten.as(Opened)).but(numbered), holds(5, five.as(Opened))}, "n1", "unknown",
		},
		"unsent by a deposed primary": {
			[]Account{holds(111, a, deposit("n1", 15, 10)).but(deposed), holds(106, a, five)}, "", "106 106",
		},
		"assigned meanwhile": {[]Account{holds(100, c.as(Closed)), holds(101, b)}, "", "unknown"},
		"of a lost node, with two amounts": {
			[]Account{holds(101, deposit("n4", 5, 1)), holds(102, deposit("n4", 5, 2))}, "", "unknown",
		},
	} {
		for i := range test.accounts {
			test.accounts[i].Node = fmt.Sprint("n", i+1)
		}
		got := "unknown"
		if audit := AuditSum(test.accounts, test.prefer); audit.Known {
			correct(test.accounts, audit.Corrections)
			got = valuesOf(test.accounts)
		}
		if got != test.want {
			t.Errorf("%s: %s, want %s", name, got, test.want)
		}
	}
}

func (a *Account) book(e Entry) {
	a.Value = plus(a.Value, e.Amount)
	a.Entries = append(a.Entries, e)
}

func correct(accounts []Account, all []Correction) {
	for _, c := range all {
		accounts[c.At].book(Entry{Kind: Corrected, Amount: c.Amount, Span: c.Span})
	}
}

func valuesOf(accounts []Account) string {
	var values []string
	for _, a := range accounts {
		values = append(values, a.Value.RatString())
	}
	return strings.Join(values, " ")
}

// Links drop and repeat transactions, and repairs run at any moment and are cut short. The amounts are small, so that
// mistakes often cancel each other.
func TestSumsEndAsOnOneServer(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		accounts := make([]Account, 3)
		for i := range accounts {
			accounts[i] = Account{Node: fmt.Sprint("n", i+1), Value: new(big.Rat), Progress: map[string]uint64{}}
		}
		var links [3][3][]Entry
		var now, committed int64
		deliver := func(from, to int) {
			e := links[from][to][0]
			links[from][to] = links[from][to][1:]
			accounts[to].Progress[e.By.Author] = e.LSN
			for range rapid.IntRange(0, 2).Draw(t, "times") {
				accounts[to].book(e)
			}
		}
		node := rapid.IntRange(0, 2)
		t.Repeat(map[string]func(*rapid.T){
			"commit": func(t *rapid.T) {
				on, amount := node.Draw(t, "on"), rapid.Int64Range(-2, 2).Draw(t, "amount")
				now++
				committed += amount
				e := deposit(accounts[on].Node, now, amount)
				accounts[on].book(e)
				for _, to := range []int{(on + 1) % 3, (on + 2) % 3} {
					links[on][to] = append(links[on][to], e)
				}
			},
			"deliver": func(t *rapid.T) {
				if from, to := node.Draw(t, "from"), node.Draw(t, "to"); len(links[from][to]) > 0 {
					deliver(from, to)
				}
			},
			"repair": func(t *rapid.T) {
				fails := func(Correction) bool { return rapid.Bool().Draw(t, "fails") }
				correct(accounts, slices.DeleteFunc(AuditSum(accounts, "").Corrections, fails))
			},
		})
		for link := range 9 {
			for len(links[link/3][link%3]) > 0 {
				deliver(link/3, link%3)
			}
		}
		correct(accounts, AuditSum(accounts, "").Corrections)
		if got, want := valuesOf(accounts), fmt.Sprint(committed, committed, committed); got != want {
			t.Fatalf("the nodes have %s, want %s", got, want)
		}
	})
}
