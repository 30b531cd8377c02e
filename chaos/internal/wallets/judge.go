package wallets

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"healer/chaos/check"
	"healer/chaos/history"
	"healer/chaos/internal/ledger"
)

// History is what the clients were told, and what became of it.
type History struct {
	Transactions []ledger.Transaction `json:"transactions"`
	// Arrived has the transactions of lost nodes that a client has seen on a survivor.
	Arrived map[string]bool `json:"arrived"`
	// Torn counts, by node, the snapshots in which the wallets had other amounts than the ledger.
	Torn map[string]int `json:"torn"`
	// TornAt has when each of these reads began.
	TornAt map[string][]time.Time `json:"torn_at"`
	// Ends has what each survivor has. Its accounts are the wallets.
	Ends map[string]ledger.Tables `json:"ends"`
}

// migrations is the table that says of each release which has left a trace whether it is complete.
const migrations = "release"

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
	var happened []ledger.Transaction
	wrote := map[string]bool{}
	for _, t := range h.Transactions {
		if t.Committed() {
			wrote[t.Node] = true
			v.Acknowledged++
		}
		if h.counts(t) {
			happened = append(happened, t)
		} else if t.Committed() {
			v.Unsent++
		}
	}
	want := ledger.Tables{}
	for i := range stocked {
		want.Put(ledger.Accounts, strconv.Itoa(i+1), "0")
	}
	want.Replay(happened)
	for _, node := range slices.Sorted(maps.Keys(h.Ends)) {
		if !wrote[node] {
			v.violate("under_load", []string{node + ": no write was acknowledged"})
		}
		for _, c := range [][2]string{{"ledger", ledger.Entries}, {"release", migrations}, {"balance", ledger.Accounts}} {
			var wrong []string
			for _, d := range h.Ends[node].Differences(want, c[1]) {
				if d.Table == ledger.Accounts && slices.Contains(inDoubt, node) && h.rightSomewhere(d, want) {
					v.Wrong = append(v.Wrong, node+": "+d.Value+" (undecided)")
					continue
				}
				wrong = append(wrong, node+": "+d.Value)
			}
			v.violate(c[0], wrong)
		}
	}
	return v
}

// JudgeReads finds the nodes whose clients have seen a row of the ledger without its amounts, or the reverse, in a read
// that is not excused.
func JudgeReads(h History, excused func(node string, at time.Time) bool) (all []check.Violation) {
	for _, node := range slices.Sorted(maps.Keys(h.TornAt)) {
		torn := slices.DeleteFunc(slices.Clone(h.TornAt[node]), func(at time.Time) bool { return excused(node, at) })
		if len(torn) > 0 {
			detail := fmt.Sprintf("%s: %d reads have seen wallets that do not fit the ledger, the first at %s",
				node, len(torn), torn[0].UTC().Format(time.RFC3339Nano))
			all = append(all, check.Violation{Checker: "torn_read", Detail: detail})
		}
	}
	return all
}

func (v *Verdict) violate(checker string, details []string) {
	v.Wrong = append(v.Wrong, details...)
	v.Violations = append(v.Violations, ledger.Violations(checker, details)...)
}

// counts reports whether all survivors must have a transaction; otherwise none may have any of it. The ledgers are
// asked only if its client got no answer, or its node is lost.
func (h History) counts(t ledger.Transaction) bool {
	if t.Outcome == history.Failed {
		return false
	}
	if _, survives := h.Ends[t.Node]; survives && t.Committed() {
		return true
	}
	have, _ := ledger.Holders(h.Ends, func(end ledger.Tables) bool { return end.Has(t.Token) })
	return len(have) > 0 || h.Arrived[t.Token]
}

func (h History) rightSomewhere(r ledger.Row, want ledger.Tables) bool {
	right, _ := ledger.Holders(h.Ends, func(end ledger.Tables) bool { return end.Show(r.Table, r.Key) == want.Show(r.Table, r.Key) })
	return len(right) > 0
}
