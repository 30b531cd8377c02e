package wallets

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"healer/chaos/history"
	"healer/chaos/internal/ledger"
)

// rightHistory has lost n3, and with it transaction 105.
func rightHistory() History {
	h := History{Arrived: map[string]bool{}, Ends: map[string]ledger.Tables{}}
	add := func(token, node string, outcome history.Outcome, adds map[string]int64) {
		t := ledger.Transaction{Token: token, Attempt: ledger.Attempt{Node: node, Outcome: outcome}, Adds: adds}
		t.Put(ledger.Entries, token, node)
		h.Transactions = append(h.Transactions, t)
	}
	add("101", "n1", history.Committed, map[string]int64{"1": 10})
	add("102", "n2", history.Committed, map[string]int64{"1": -3, "2": 3})
	add("103", "n3", history.Committed, nil)
	add("104", "n1", history.Unknown, map[string]int64{"104": 50})
	add("105", "n3", history.Committed, map[string]int64{"3": -8, "4": 8})
	add("106", "n2", history.Unknown, map[string]int64{"5": 1})
	add("107", "n2", history.Failed, map[string]int64{"6": 1})
	h.Transactions[2].Put(migrations, "fees", "true")
	for _, node := range []string{"n1", "n2"} {
		h.Ends[node] = ledger.Tables{
			ledger.Accounts: {"1": "7", "2": "3", "104": "50"},
			ledger.Entries:  {"101": "n1", "102": "n2", "103": "n3", "104": "n1"},
			migrations:      {"fees": "true"},
		}
		for id := 3; id <= stocked; id++ {
			h.Ends[node].Put(ledger.Accounts, strconv.Itoa(id), "0")
		}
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
	put := func(table, key, value string) func(ledger.Tables) {
		return func(s ledger.Tables) { s.Put(table, key, value) }
	}
	drop := func(table, key string) func(ledger.Tables) { return func(s ledger.Tables) { delete(s[table], key) } }
	missed, unlisted := put(ledger.Accounts, "1", "-3"), drop(ledger.Entries, "101")
	for name, c := range map[string]struct {
		on, inDoubt string
		damage      func(ledger.Tables)
		want        string
	}{
		"equal but wrong":      {"n1 n2", "", missed, "balance n1, balance n2"},
		"applied twice":        {"n2", "", put(ledger.Accounts, "1", "17"), "balance n2"},
		"undecided":            {"n2", "n2", missed, ""},
		"right value replaced": {"n1", "n2", missed, "balance n1"},
		"right nowhere":        {"n1 n2", "n1 n2", missed, "balance n1, balance n2"},
		"undecided ledger":     {"n2", "n2", unlisted, "ledger n2"},
		"acknowledged":         {"n1 n2", "", unlisted, "ledger n1, ledger n2"},
		"empty wallet gone":    {"n1", "", drop(ledger.Accounts, "9"), "balance n1"},
		"never opened":         {"n1", "", put(ledger.Accounts, "999", "0"), "balance n1"},
		"unsent in part":       {"n1 n2", "", put(ledger.Accounts, "4", "8"), "balance n1, balance n2"},
		"unknown on one node":  {"n1", "", drop(ledger.Entries, "104"), "ledger n1"},
		"failed":               {"n1 n2", "", put(ledger.Entries, "107", "n2"), "ledger n1, ledger n2"},
		"half a release":       {"n2", "", put(migrations, "fees", "false"), "release n2"},
		"no release":           {"n2", "", drop(migrations, "fees"), "release n2"},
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
	h.Arrived["105"] = true
	if v := Judge(h, nil); !slices.Contains(v.Wrong, `n2: account 4 is "0", and the transactions make it "8"`) {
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
	early, late := time.Unix(1, 0), time.Unix(2, 0)
	h := History{TornAt: map[string][]time.Time{"n1": {early}, "n2": {early, late}}}
	got := JudgeReads(h, func(_ string, at time.Time) bool { return at.Before(late) })
	if len(got) != 1 || !strings.HasPrefix(got[0].Detail, "n2: 1 reads") {
		t.Errorf("got %+v", got)
	}
}
