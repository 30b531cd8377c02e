package oneserver

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"healer/chaos/history"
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
	Ends map[string]Tables `json:"ends"`
}

// Transaction is one transaction as its client saw it.
type Transaction struct {
	Token string `json:"token"`
	Kind  string `json:"kind"`
	// Node is the node that served its session.
	Node    string          `json:"node"`
	Began   time.Duration   `json:"began"`
	Ended   time.Duration   `json:"ended"`
	Outcome history.Outcome `json:"outcome"`
	// Direct: its client lists all hosts, and may reach a new primary before the Move.
	Direct bool `json:"direct,omitempty"`
	// Error is what the client was told instead of a commit, Code its SQLSTATE.
	Error string `json:"error,omitempty"`
	Code  string `json:"code,omitempty"`

	// Puts are the rows that it has made, its row of the ledger among them; Deletes those that it has removed.
	Puts    []Row `json:"puts,omitempty"`
	Deletes []Row `json:"deletes,omitempty"`
	// Adds is what it has added to each account.
	Adds map[string]int64 `json:"adds,omitempty"`
	// Found is a register as it has read it. If it writes, it has put its token there.
	Found *Row `json:"found,omitempty"`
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

func (t Transaction) acknowledged() bool { return t.writes() && t.Outcome == history.Committed }

func (t Transaction) String() string {
	return fmt.Sprintf("%s %s (%s on %s at %s)", t.Kind, t.Token, t.Outcome, t.Node, t.Ended.Round(time.Millisecond))
}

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

// Row is one row.
type Row struct {
	Table string `json:"table"`
	Key   string `json:"key"`
	Value string `json:"value,omitempty"`
}

// Tables has the values by table and key.
type Tables map[string]map[string]string

func (t Tables) put(r Row) {
	if t[r.Table] == nil {
		t[r.Table] = map[string]string{}
	}
	t[r.Table][r.Key] = r.Value
}

func (t Tables) has(token string) bool {
	_, ok := t[ledger][token]
	return ok
}

// Equal reports whether all nodes have ended with the same rows.
func (h History) Equal() bool { return len(h.distinctEnds()) <= 1 }

func (t Tables) equal(other Tables) bool { return maps.EqualFunc(t, other, maps.Equal) }

// Acknowledged returns how many writes were acknowledged.
func (h History) Acknowledged() (count int) {
	for _, t := range h.Transactions {
		if t.acknowledged() {
			count++
		}
	}
	return count
}

// Lost returns how many of them a node lacks at the end, with an allowance or without.
func (h History) Lost() (count int) {
	ends := h.distinctEnds()
	for _, t := range h.Transactions {
		if t.acknowledged() && slices.ContainsFunc(ends, func(e end) bool { return !e.has(t.Token) }) {
			count++
		}
	}
	return count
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
	if len(ends) == 0 {
		return h.LastError
	}
	longest = max(ends[0], h.LastError-ends[len(ends)-1])
	for i := 1; i < len(ends); i++ {
		longest = max(longest, ends[i]-ends[i-1])
	}
	return longest
}
