package oneserver

import (
	"fmt"
	"slices"
	"time"

	"healer/chaos/history"
	"healer/chaos/internal/ledger"
)

// History is all that is known of a run. Times count from its start, on the clients' clock.
type History struct {
	// OneWriter: the cluster has `writers: primary`.
	OneWriter bool `json:"one_writer,omitempty"`
	// Quorum: it has `commit: quorum`, so no acknowledged transaction has an allowance.
	Quorum       bool                  `json:"quorum,omitempty"`
	Transactions []Transaction         `json:"transactions"`
	Moves        []Move                `json:"moves"`
	Faults       []history.FaultRecord `json:"faults"`
	// LastError is when a client last failed to connect or to finish a transaction.
	LastError time.Duration `json:"last_error,omitempty"`
	// Ends has what each node had at the end.
	Ends map[string]ledger.Tables `json:"ends"`
}

// Transaction is one transaction as its client saw it.
type Transaction struct {
	ledger.Transaction
	// Direct: its client lists all hosts, and may reach a new primary before the Move.
	Direct bool `json:"direct,omitempty"`
	// Code is the SQLSTATE of its error.
	Code string `json:"code,omitempty"`
	// Found is a register as it has read it. If it writes, it has put its token there.
	Found *ledger.Row `json:"found,omitempty"`
	// Audit is what it has read of all accounts and children.
	Audit *Audit `json:"audit,omitempty"`
}

// Audit is one snapshot's total of the accounts, and its numbers of orphans and of rows that were rolled back.
type Audit struct {
	Total      int64 `json:"total"`
	Orphans    int64 `json:"orphans"`
	RolledBack int64 `json:"rolled_back,omitempty"`
}

func (t Transaction) writes() bool { return len(t.Puts) > 0 }

func (t Transaction) acknowledged() bool { return t.writes() && t.Committed() }

// Move is the first session that a new primary has taken. No client of HAProxy has used it before Had was read.
type Move struct {
	From string        `json:"from"`
	To   string        `json:"to"`
	At   time.Duration `json:"at"`
	// Had has the tokens in the ledger of each survivor: of every node but From whose server answered.
	Had map[string]map[string]bool `json:"had"`
}

func (m Move) String() string {
	return fmt.Sprintf("%s took over from %s at %s", m.To, m.From, m.At.Round(time.Millisecond))
}

// Equal reports whether all nodes have ended with the same rows.
func (h History) Equal() bool { return len(h.distinctEnds()) <= 1 }

// Count returns how many writes were acknowledged, how many of them have the allowance, and how many a node lacks at
// the end, with an allowance or without.
func (h History) Count() (acknowledged, unsent, lost int) {
	allowed := h.unsent()
	for _, t := range h.Transactions {
		if !t.acknowledged() {
			continue
		}
		acknowledged++
		if _, may := allowed[t.Token]; may {
			unsent++
		}
		if _, lack := h.ledgers(t); len(lack) > 0 {
			lost++
		}
	}
	return acknowledged, unsent, lost
}

// ledgers returns the nodes that have a transaction at the end, and the others.
func (h History) ledgers(t Transaction) (have, lack []string) {
	return ledger.Holders(h.Ends, func(end ledger.Tables) bool { return end.Has(t.Token) })
}

// Pause returns the longest time before an acknowledged write, or for which clients have tried in vain after the last.
func (h History) Pause() (longest time.Duration) {
	var ends []time.Duration
	for _, t := range h.Transactions {
		if t.acknowledged() {
			ends = append(ends, t.Ended)
		}
	}
	slices.Sort(ends)
	var previous time.Duration
	for _, end := range append(ends, h.LastError) {
		longest = max(longest, end-previous)
		previous = end
	}
	return longest
}
