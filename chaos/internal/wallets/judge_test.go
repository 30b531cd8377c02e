package wallets

import (
	"slices"
	"strings"
	"testing"

	"healer/chaos/history"
)

// rightHistory has lost n3, and with it transaction 105.
func rightHistory() History {
	h := History{Arrived: map[int]bool{}, Ends: map[string]State{}, Transactions: []Transaction{
		{ID: 101, Node: "n1", Outcome: history.Committed, Amounts: map[int]int{1: 10}},
		{ID: 102, Node: "n2", Outcome: history.Committed, Amounts: map[int]int{1: -3, 2: 3}},
		{ID: 103, Node: "n3", Outcome: history.Committed, Release: "fees"},
		{ID: 104, Node: "n1", Outcome: history.Unknown, Amounts: map[int]int{104: 50}},
		{ID: 105, Node: "n3", Outcome: history.Committed, Amounts: map[int]int{3: -8, 4: 8}},
		{ID: 106, Node: "n2", Outcome: history.Unknown, Amounts: map[int]int{5: 1}},
		{ID: 107, Node: "n2", Outcome: history.Failed, Amounts: map[int]int{6: 1}},
	}}
	for _, node := range []string{"n1", "n2"} {
		s := State{
			Balances: map[int]int{1: 7, 2: 3, 104: 50},
			Ledger:   map[int]bool{101: true, 102: true, 103: true, 104: true},
			Releases: map[string]bool{"fees": true},
		}
		for id := 3; id <= stocked; id++ {
			s.Balances[id] = 0
		}
		h.Ends[node] = s
	}
	return h
}

func TestJudgeAcceptsRightHistory(t *testing.T) {
	v := Judge(rightHistory(), nil)
	if len(v.Violations) > 0 || len(v.Wrong) > 0 {
		t.Errorf("%+v", v)
	}
	if v.Acknowledged != 4 || v.Unsent != 1 {
		t.Errorf("%d acknowledged and %d unsent, want 4 and 1", v.Acknowledged, v.Unsent)
	}
}

func TestJudgeFindsDamage(t *testing.T) {
	missed := func(s State) { s.Balances[1] -= 10 }
	unlisted := func(s State) { delete(s.Ledger, 101) }
	for name, c := range map[string]struct {
		on, inDoubt string
		damage      func(State)
		want        string
	}{
		"equal but wrong":      {"n1 n2", "", missed, "balance n1, balance n2"},
		"applied twice":        {"n2", "", func(s State) { s.Balances[1] += 10 }, "balance n2"},
		"undecided":            {"n2", "n2", missed, ""},
		"right value replaced": {"n1", "n2", missed, "balance n1"},
		"right nowhere":        {"n1 n2", "n1 n2", missed, "balance n1, balance n2"},
		"undecided ledger":     {"n2", "n2", unlisted, "ledger n2"},
		"acknowledged":         {"n1 n2", "", unlisted, "ledger n1, ledger n2"},
		"empty wallet gone":    {"n1", "", func(s State) { delete(s.Balances, 9) }, "balance n1"},
		"never opened":         {"n1", "", func(s State) { s.Balances[999] = 0 }, "balance n1"},
		"unsent in part":       {"n1 n2", "", func(s State) { s.Balances[4] = 8 }, "balance n1, balance n2"},
		"unknown on one node":  {"n1", "", func(s State) { delete(s.Ledger, 104) }, "ledger n1"},
		"failed":               {"n1 n2", "", func(s State) { s.Ledger[107] = true }, "ledger n1, ledger n2"},
		"half a release":       {"n2", "", func(s State) { s.Releases["fees"] = false }, "release n2"},
		"no release":           {"n2", "", func(s State) { clear(s.Releases) }, "release n2"},
	} {
		h := rightHistory()
		for node := range strings.FieldsSeq(c.on) {
			c.damage(h.Ends[node])
		}
		v := Judge(h, strings.Fields(c.inDoubt))
		var found []string
		for _, x := range v.Violations {
			found = append(found, x.Checker+" "+x.Detail[:2])
		}
		if strings.Join(found, ", ") != c.want || len(v.Wrong) == 0 {
			t.Errorf("%s: %+v, want %q", name, v, c.want)
		}
	}
}

func TestJudgeDemandsWhatHadLeftLostNode(t *testing.T) {
	h := rightHistory()
	h.Arrived[105] = true
	if v := Judge(h, nil); !slices.Contains(v.Wrong, "n2: wallet 4 has 0, not 8 (-8)") {
		t.Errorf("%+v", v)
	}
}

func TestJudgeDemandsWrites(t *testing.T) {
	h := rightHistory()
	h.Transactions[0].Outcome = history.Unknown
	if v := Judge(h, nil); len(v.Violations) != 1 || v.Violations[0].Checker != "under_load" {
		t.Errorf("%+v", v)
	}
}

func TestTornReadIsAViolationUnlessItsNodeIsExcused(t *testing.T) {
	got := JudgeReads(History{Torn: map[string]int{"n1": 2, "n2": 1}}, []string{"n1"})
	if len(got) != 1 || !strings.HasPrefix(got[0].Detail, "n2: 1 reads") {
		t.Errorf("got %+v", got)
	}
}
