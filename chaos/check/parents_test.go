package check_test

import (
	"slices"
	"testing"
	"time"

	"healer/chaos/check"
	"healer/chaos/history"
)

// TestOrphans: n1 makes a purchase, n2 adds a line, and n3 ends with the line alone. That is a violation
// unless PostgreSQL would have left it so too.
func TestOrphans(t *testing.T) {
	const bought, added, purged = "n1/0/1", "n2/0/1", "n1/0/2"
	write := func(id string, sequence int64, at time.Duration, kind history.OperationKind, table, key string) history.Transaction {
		return history.Transaction{
			ID: id, Node: id[:2], Sequence: sequence, Began: at, Ended: at, Outcome: history.Committed,
			Operations: []history.Operation{{Kind: kind, Table: table, Key: key, Family: "1"}},
		}
	}
	for name, c := range map[string]struct {
		lost, received []string // received are the transactions that n3 has
		rewound, wrong bool
	}{
		"lost with all who had it":             {lost: []string{"n1", "n2"}, received: []string{added}},
		"not fetched from the line's node":     {lost: []string{"n1"}, received: []string{added}, wrong: true},
		"not fetched from its own node":        {lost: []string{"n2"}, received: []string{added}, wrong: true},
		"received, and removed":                {lost: []string{"n1", "n2"}, received: []string{bought, added}, wrong: true},
		"purged by a history that is fenced":   {lost: []string{"n1"}, received: []string{bought, added, purged}, rewound: true},
		"purged by a history that is admitted": {received: []string{bought, added, purged}, rewound: true, wrong: true},
	} {
		r := check.Run{Nodes: []string{"n1", "n2", "n3"}, Lost: c.lost, Transactions: []history.Transaction{
			write(bought, 1, time.Second, history.Insert, "purchase", "1@"+bought),
			write(added, 1, 2*time.Second, history.Insert, "line", "2@"+added),
		}}
		if c.rewound {
			r.Faults = []history.FaultRecord{{Kind: "failover", Made: 3 * time.Second, Rewinds: []string{"n1"}}}
			r.Transactions = append(r.Transactions, write(purged, 2, 4*time.Second, history.Delete, "purchase", "1@"+bought))
		}
		n3 := history.Server{Node: "n3", Tables: map[string][]history.Row{"line": {{Key: "2@" + added, Transaction: added, Parent: "1@" + bought}}}}
		for _, id := range c.received {
			n3.Journal = append(n3.Journal, history.Entry{Transaction: id})
		}
		r.Servers = []history.Server{n3}
		for _, n := range []string{"n1", "n2"} {
			if !slices.Contains(c.lost, n) {
				r.Servers = append(r.Servers, history.Server{Node: n})
			}
		}
		found := check.Check(r)
		if slices.ContainsFunc(found, func(v check.Violation) bool { return v.Checker == "parents" }) != c.wrong {
			t.Errorf("%s: %v", name, found)
		}
	}
}
