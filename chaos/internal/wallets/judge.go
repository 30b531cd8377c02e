package wallets

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/chaos/check"
	"healer/chaos/history"
)

// examples is how many details a violation lists.
const examples = 5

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
		for _, id := range differing(got.Balances, want.Balances) {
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
	text := node + ": " + strings.Join(details[:min(examples, len(details))], "; ")
	if len(details) > examples {
		text += fmt.Sprintf("; and %d more", len(details)-examples)
	}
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
	for _, s := range h.Ends {
		if s.Ledger[t.ID] {
			return true
		}
	}
	return h.Arrived[t.ID]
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
	for _, s := range h.Ends {
		if !slices.Contains(differing(s.Balances, want.Balances), wallet) {
			return true
		}
	}
	return false
}
