package wallets

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/chaos/check"
	"healer/chaos/history"
	"healer/chaos/internal/session"
)

// Verdict is what Judge has found.
type Verdict struct {
	Violations []check.Violation
	// Wrong has a line for every difference, also for those that are excused.
	Wrong []string
	// Acknowledged counts the commits that clients were told of, Unsent those of them that never left a lost node.
	Acknowledged, Unsent int
}

// Judge compares each survivor with one server that has run the clients' transactions. On the nodes in doubt a wallet
// may be wrong, as long as another node has it right.
func Judge(h History, inDoubt []string) Verdict {
	var v Verdict
	wrote := map[string]bool{}
	for _, t := range h.Transactions {
		if t.Outcome != history.Committed {
			continue
		}
		wrote[t.Node] = true
		v.Acknowledged++
		if !h.counts(t) {
			v.Unsent++
		}
	}
	want := h.oneServer()
	for _, node := range slices.Sorted(maps.Keys(h.Ends)) {
		if !wrote[node] {
			v.violate("under_load", node, []string{"no write was acknowledged"})
		}
		got := h.Ends[node]
		v.violate("ledger", node, differences("transaction", got.Ledger, want.Ledger))
		v.violate("release", node, differences("the release with", got.Releases, want.Releases))
		var wrong []string
		for _, id := range session.Differing(got.Balances, want.Balances) {
			detail := offBy(id, got.Balances, want.Balances)
			if slices.Contains(inDoubt, node) && h.rightSomewhere(id, want) {
				v.Wrong = append(v.Wrong, node+": "+detail+" (undecided)")
				continue
			}
			wrong = append(wrong, detail)
		}
		v.violate("balance", node, wrong)
	}
	return v
}

// JudgeReads finds the nodes whose clients have seen a row of the ledger without its amounts, or the reverse. On the
// excused nodes Spock itself may have repeated or skipped transactions.
func JudgeReads(h History, excused []string) (all []check.Violation) {
	for _, node := range slices.Sorted(maps.Keys(h.Torn)) {
		if !slices.Contains(excused, node) {
			detail := fmt.Sprintf("%s: %d reads have seen wallets that do not fit the ledger", node, h.Torn[node])
			all = append(all, check.Violation{Checker: "torn_read", Detail: detail})
		}
	}
	return all
}

func (v *Verdict) violate(checker, node string, details []string) {
	if len(details) == 0 {
		return
	}
	for _, d := range details {
		v.Wrong = append(v.Wrong, node+": "+d)
	}
	text := node + ": " + strings.Join(session.Abridge(details), "; ")
	v.Violations = append(v.Violations, check.Violation{Checker: checker, Detail: text})
}

// counts reports whether all survivors must have a transaction; otherwise none may have any of it. The ledgers are
// asked only if its client got no answer, or its node is lost.
func (h History) counts(t Transaction) bool {
	if t.Outcome == history.Failed {
		return false
	}
	if _, survives := h.Ends[t.Node]; survives && t.Outcome == history.Committed {
		return true
	}
	have, _ := session.Holders(h.Ends, func(s State) bool { return s.Ledger[t.ID] })
	return len(have) > 0 || h.Arrived[t.ID]
}

func (h History) oneServer() State {
	s := State{Balances: map[int]int{}, Ledger: map[int]bool{}, Releases: map[string]bool{}}
	for i := range stocked {
		s.Balances[i+1] = 0
	}
	for _, t := range h.Transactions {
		if !h.counts(t) {
			continue
		}
		s.Ledger[t.ID] = true
		for id, amount := range t.Amounts {
			s.Balances[id] += amount
		}
		if t.Release != "" {
			s.Releases[t.Release] = true
		}
	}
	return s
}

func (h History) rightSomewhere(wallet int, want State) bool {
	right, _ := session.Holders(h.Ends, func(s State) bool {
		return !slices.Contains(session.Differing(s.Balances, want.Balances), wallet)
	})
	return len(right) > 0
}

// differences describes how two sets differ.
func differences[K cmp.Ordered](noun string, got, want map[K]bool) (all []string) {
	for _, key := range session.Differing(got, want) {
		how := "is incomplete"
		if _, has := got[key]; !has {
			how = "is missing"
		} else if !want[key] {
			how = "should not be there"
		}
		all = append(all, fmt.Sprintf("%s %v %s", noun, key, how))
	}
	return all
}

// offBy describes a wrong wallet.
func offBy(id int, got, want map[int]int) string {
	if _, has := got[id]; !has {
		return fmt.Sprintf("wallet %d is missing", id)
	}
	if _, opened := want[id]; !opened {
		return fmt.Sprintf("wallet %d should not be there", id)
	}
	return fmt.Sprintf("wallet %d has %d, not %d (%+d)", id, got[id], want[id], got[id]-want[id])
}
