package conflict

import (
	"cmp"
	"math"
	"math/big"
	"slices"

	"healer/internal/sql/keyset"
)

// A delta-apply column is a sum: each node adds to its own value the difference that a transaction has made. So no
// node's version is the right one because it is the latest. The right value has every transaction exactly once.

// EntryKind says how a transaction has changed a sum.
type EntryKind uint8

// The kinds of entries.
const (
	// Added is a client's UPDATE, on its own node or replicated.
	Added EntryKind = iota
	// Opened is a client's INSERT, which adds its value to nothing.
	Opened
	// Closed is a deletion, a change of the key or an assignment. Nothing up to its time is part of the sum.
	Closed
	// Copied is a repair that has inserted another node's row, with whatever transactions that had.
	Copied
	// Corrected is a Correction that was made.
	Corrected
)

// Entry is what one transaction in a node's WAL has done to one sum.
type Entry struct {
	Kind EntryKind
	XID  uint32
	// By identifies a client's transaction on all nodes. A link has passed it once its progress has reached LSN.
	By  keyset.Stamp
	LSN uint64
	// Amount is nil for Closed and Copied. Span is set for Corrected.
	Amount *big.Rat
	Span   keyset.Span
}

func (e Entry) ofClient() bool { return e.Kind == Added || e.Kind == Opened }

// Account is one sum on one node.
type Account struct {
	Node string
	// Value is nil if the node lacks the row.
	Value *big.Rat
	// Numbered is set if the row's key may have come from a sequence of the node.
	Numbered bool
	// Entries have led to Value, in this order, and are complete for the commits after Since. Later are those that the
	// WAL had beyond Value, when it was read after the values of all nodes.
	Entries, Later []Entry
	Since          int64
	// Progress has, by origin, the LSN up to which no more transactions will arrive. It was read before the WAL.
	Progress map[string]uint64
	// Unsent is set for a node that may have missed transactions which no WAL shows. The other nodes have all that it
	// committed before that time.
	Unsent int64
	// Deposed is set for a former primary. Its transactions count only if another node has them.
	Deposed bool
}

// vouches reports whether an entry shows a client's transaction that belongs to the sum.
func (a Account) vouches(e Entry) bool { return e.ofClient() && (!a.Deposed || e.By.Author != a.Node) }

// Correction is what has to be added to the sum on one node. Later transactions do not change that.
type Correction struct {
	At     int
	Amount *big.Rat
	// Span has the commit times of the transactions that it makes up for.
	Span keyset.Span
}

// Audit is what the nodes' WAL shows about a sum.
type Audit struct {
	// Known is set if all differences are explained, by Corrections and by transactions that are in flight.
	Known       bool
	Corrections []Correction
	// Moving is set if the row was replaced or repaired while it was read.
	Moving bool
}

// AuditSum finds the transactions that nodes have missed or applied twice. That counts only if it explains all values:
// without the mistakes since some moment, the nodes must agree. So a write that no WAL shows, such as a correction by
// hand, is never made a second time. If there is no such moment, the node prefer, if any, is taken to have been right
// when the WAL begins.
func AuditSum(accounts []Account, prefer string) Audit {
	a := &auditor{accounts: accounts, transactions: map[keyset.Stamp]Entry{}}
	for _, account := range accounts {
		if slices.ContainsFunc(account.Later, func(e Entry) bool { return !e.ofClient() }) {
			return Audit{Moving: true}
		}
		a.from = max(a.from, account.Since)
	}
	walBegins := a.from
	a.findTransactions()
	for at, account := range accounts {
		if account.Value != nil {
			a.findMistakes(at)
		}
	}
	slices.SortFunc(a.mistakes, func(x, y mistake) int { return cmp.Compare(x.span.First, y.span.First) })
	found := a.agreement(func(b *balance, moment int64) bool { return moment >= b.countsFrom })
	if found.Known || a.from > walBegins { // the nodes may have different rows with this key
		return found
	}
	return a.agreement(func(b *balance, _ int64) bool { return accounts[b.at].Node == prefer })
}

type auditor struct {
	accounts     []Account
	transactions map[keyset.Stamp]Entry
	// from is the earliest moment after which all changes of the sum are known.
	from int64
	// young is set if the row was inserted after that.
	young    bool
	balances []*balance
	mistakes []mistake
}

// balance is the sum on a node once the transactions in flight have arrived.
type balance struct {
	at    int
	value *big.Rat
	// countsFrom is the moment from which the node has to agree. Until then it has nothing that the others lack.
	countsFrom int64
}

// mistake is an amount that a node has added, beyond each transaction once. A correction is one that cancels others.
type mistake struct {
	of     *balance
	excess *big.Rat
	span   keyset.Span
}

// findTransactions takes each transaction from the node that committed it, or else from the nodes that applied it.
func (a *auditor) findTransactions() {
	own := map[keyset.Stamp]bool{}
	for _, account := range a.accounts {
		for _, e := range slices.Concat(account.Entries, account.Later) {
			if account.vouches(e) && e.By.Author == account.Node {
				own[e.By] = true
				a.transactions[e.By] = e
			}
		}
	}
	for _, account := range a.accounts {
		for _, e := range account.Entries {
			first, seen := a.transactions[e.By]
			switch {
			case e.Kind == Closed:
				a.from = max(a.from, e.By.At)
			case !account.vouches(e), own[e.By]:
			case !seen:
				a.transactions[e.By] = e
			case first.Amount.Cmp(e.Amount) != 0:
				a.from = max(a.from, e.By.At)
			}
		}
	}
	var opened []int64
	for by, e := range a.transactions {
		if e.Kind == Opened {
			opened = append(opened, by.At)
		}
	}
	// Spock adds up the INSERTs of one key, as concurrent upserts need. But two rows that got one number have no common sum.
	if len(opened) > 1 && slices.ContainsFunc(a.accounts, func(account Account) bool { return account.Numbered }) {
		a.from = max(a.from, slices.Max(opened))
	}
	a.young = len(opened) > 0 && slices.Min(opened) > a.from
}

func (a *auditor) findMistakes(at int) {
	account := a.accounts[at]
	if a.young {
		account.Unsent = 0
	}
	b := &balance{at: at, value: new(big.Rat).Set(account.Value), countsFrom: account.countsFrom()}
	a.balances = append(a.balances, b)
	applied := map[keyset.Stamp]*big.Rat{}
	for _, e := range account.Entries {
		if e.Kind == Corrected {
			a.mistakes = append(a.mistakes, mistake{b, e.Amount, e.Span})
		} else if e.ofClient() {
			applied[e.By] = plus(applied[e.By], e.Amount)
		}
	}
	arriving := map[keyset.Stamp]bool{}
	for _, e := range account.Later {
		arriving[e.By] = true
	}
	for by, e := range a.transactions {
		has := applied[by]
		if has == nil && (arriving[by] || account.awaits(e)) {
			b.value.Add(b.value, e.Amount)
		} else if has == nil || has.Cmp(e.Amount) != 0 {
			excess := plus(has, new(big.Rat).Neg(e.Amount))
			a.mistakes = append(a.mistakes, mistake{b, excess, keyset.Span{First: by.At, Last: by.At}})
		}
	}
}

// awaits reports whether replication will still bring a transaction that is not in the node's WAL.
func (a Account) awaits(e Entry) bool {
	if e.By.Author == a.Node || e.By.At <= a.Since {
		return false
	}
	return a.Progress[e.By.Author] < e.LSN
}

func (a Account) countsFrom() int64 {
	if a.Deposed {
		return math.MaxInt64
	}
	from := int64(0)
	if a.Unsent != 0 && a.Since <= a.Unsent {
		from = math.MaxInt64
	}
	for _, e := range a.Entries {
		own := e.ofClient() && e.By.Author == a.Node
		if e.Kind == Copied {
			from = math.MaxInt64
		} else if own && e.By.At >= a.Unsent {
			from = min(from, e.By.At)
		}
	}
	return from
}

// agreement looks for the earliest moment such that the nodes which count would agree without their later mistakes.
func (a *auditor) agreement(counts func(b *balance, moment int64) bool) Audit {
	without := map[*balance]*big.Rat{}
	for _, b := range a.balances {
		without[b] = new(big.Rat).Set(b.value)
	}
	for _, m := range a.mistakes {
		without[m.of].Sub(without[m.of], m.excess)
	}
	moment, later := a.from, a.mistakes
	for {
		for len(later) > 0 && later[0].span.First <= moment {
			m := later[0]
			later = later[1:]
			without[m.of].Add(without[m.of], m.excess)
			moment = max(moment, m.span.Last) // a correction is never parted from what it has corrected
		}
		var values []*big.Rat
		for _, b := range a.balances {
			if counts(b, moment) {
				values = append(values, without[b])
			}
		}
		if len(values) > 0 && !slices.ContainsFunc(values, func(v *big.Rat) bool { return v.Cmp(values[0]) != 0 }) {
			return Audit{Known: true, Corrections: a.corrections(values[0], moment, later)}
		}
		if len(later) == 0 {
			return Audit{}
		}
		moment = later[0].span.First
	}
}

func (a *auditor) corrections(right *big.Rat, moment int64, mistakes []mistake) (out []Correction) {
	for _, b := range a.balances {
		if b.value.Cmp(right) == 0 {
			continue
		}
		span := keyset.Span{First: moment, Last: moment}
		for _, m := range slices.Backward(mistakes) {
			if m.of == b {
				span = keyset.Span{First: m.span.First, Last: max(span.Last, m.span.Last)}
			}
		}
		out = append(out, Correction{At: b.at, Amount: new(big.Rat).Sub(right, b.value), Span: span})
	}
	return out
}

// plus changes neither number. a may be nil.
func plus(a, b *big.Rat) *big.Rat {
	if a == nil {
		return b
	}
	return new(big.Rat).Add(a, b)
}
