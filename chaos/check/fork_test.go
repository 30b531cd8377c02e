package check_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"healer/chaos/check"
	"healer/chaos/history"
)

// forked makes a run from statements, in the order of time:
//
//	n1 insert TABLE KEY   a transaction, named by its node and number, as n1/0/1; all rows are of one family
//	cut, sent, promote    n1's standby gets nothing more; n2 has all of n1 so far; the standby takes over
//	has TABLE KEY TX      all servers end with that version
//	saved TABLE KEY TX    it is saved: by the command, if that has run
//	keep NODE             the operator's decision
func forked(script string) check.Run {
	r := check.Run{Nodes: []string{"n1", "n2"}}
	tables, sequence := map[string][]history.Row{}, map[string]int64{}
	var kept int64
	var cut time.Duration
	for i, statement := range strings.Split(script, ";") {
		now := time.Duration(i+1) * time.Second
		switch w := strings.Fields(statement); w[0] {
		case "cut":
			kept, cut = sequence["n1"], now
		case "sent":
			r.Samples = append(r.Samples, history.Sample{Node: "n2", Asked: now, At: now, Seen: map[string]int64{"n1/0": sequence["n1"]}})
		case "promote":
			r.Faults = []history.FaultRecord{{Kind: "failover", From: cut, Made: now, Until: now, Rewinds: []string{"n1"}}}
		case "has":
			tables[w[1]] = append(tables[w[1]], history.Row{Key: w[2], Transaction: w[3]})
		case "saved":
			r.Saved = append(r.Saved, history.Saved{Table: w[1], Key: w[2], Transaction: w[3], ByCommand: r.Decisions != nil})
		case "keep":
			r.Decisions = []history.Decision{{Code: check.IntegrityAtRisk, Node: "n1", For: w[1]}}
		default:
			sequence[w[0]]++
			r.Transactions = append(r.Transactions, history.Transaction{
				ID: history.TransactionID(w[0], 0, sequence[w[0]]), Node: w[0], Sequence: sequence[w[0]], Found: kept, Began: now, Ended: now,
				Outcome: history.Committed, Operations: []history.Operation{{Kind: history.OperationKind(w[1]), Table: w[2], Key: w[3], Family: "1"}},
			})
		}
	}
	r.Servers = []history.Server{{Node: "n1", Tables: tables}, {Node: "n2", Tables: tables}}
	return r
}

// TestForks: what a merge of two histories may do to a row, and what it may not, though all nodes agree.
func TestForks(t *testing.T) {
	const (
		reused   = "cut; n1 insert c 1@a; sent; promote; n1 insert c 1@b; has c 1@b n1/0/2"
		purged   = "n1 insert p 1; cut; n1 insert c 1; sent; promote; n1 delete p 1"
		updated  = "n1 insert p 1; cut; promote; n1 delete p 1; n2 update p 1"
		emptied  = "n1 insert p 1; cut; n1 insert p 2; sent; promote; n1 truncate p -"
		harmless = "n1 insert p 1; cut; promote; n1 insert c 1; has p 1 n1/0/1"
	)
	for name, c := range map[string]struct {
		script string
		right  bool
	}{
		"lost, and no server held it":        {"cut; n1 insert p 1; promote", true},
		"lost, though a survivor held it":    {"cut; n1 insert p 1; sent; promote", false},
		"lost, though the standby held it":   {"n1 insert p 1; cut; promote; n1 delete p 2", false},
		"written after the promotion, lost":  {"cut; promote; n1 insert p 1", false},
		"lost and saved for no reason":       {"cut; n1 insert p 1; sent; promote; saved p 1 n1/0/1", false},
		"deleted in the tail, revived":       {"n1 insert p 1; cut; n1 delete p 1; sent; promote; has p 1 n1/0/1", false},
		"its number is used again":           {reused, false},
		"its number is used again, saved":    {reused + "; saved c 1@a n1/0/1", true},
		"purged and revived":                 {purged + "; has p 1 n1/0/1; has c 1 n1/0/2", false},
		"revived by the operator":            {purged + "; keep n2; has p 1 n1/0/1; has c 1 n1/0/2", true},
		"revived against the operator":       {purged + "; keep n1; has p 1 n1/0/1; has c 1 n1/0/2", false},
		"a child goes along":                 {purged + "; keep n1", false},
		"a child goes along, saved":          {purged + "; keep n1; saved c 1 n1/0/2", true},
		"a child goes against the operator":  {purged + "; keep n2; saved c 1 n1/0/2", false},
		"a decision takes what is not risky": {harmless + "; keep n2; saved c 1 n1/0/2", false},
		"a deletion beats an update":         {updated, false},
		"a deletion beats an update, saved":  {updated + "; saved p 1 n2/0/1", true},
		"its predecessor is deleted":         {"n2 insert p 1; cut; n2 delete p 1; n2 insert p 1; promote; n1 delete p 1; has p 1 n2/0/3", true},
		"inserted twice, deleted, revived":   {"n2 insert p 1; n2 delete p 1; n2 insert p 1; cut; promote; n1 delete p 1; has p 1 n2/0/3", false},
		"a truncate spares the tail":         {emptied + "; has p 2 n1/0/2", true},
		"a truncate is undone":               {emptied + "; has p 1 n1/0/1", false},
	} {
		found := check.Check(forked(c.script))
		wrong := slices.ContainsFunc(found, func(v check.Violation) bool { return v.Checker == "last_update" })
		if c.right && len(found) > 0 || !c.right && !wrong {
			t.Errorf("%s: %v", name, found)
		}
	}
}
