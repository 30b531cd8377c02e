package roaming

import (
	"strings"
	"testing"
	"time"

	"healer/chaos/history"
	"healer/chaos/internal/ledger"
)

const acked, failed, unknown = history.Committed, history.Failed, history.Unknown

// wrote returns a write of row 0 that began after so many seconds as its number says.
func wrote(number int, node, command string, amount int, outcome history.Outcome, left ...Row) Write {
	at := time.Duration(number) * time.Second
	return Write{
		Number: number, Attempt: ledger.Attempt{Node: node, Began: at, Ended: at + time.Millisecond, Outcome: outcome},
		Command: command, IDs: []int{0}, Amounts: []int{amount}, Left: left,
	}
}

func transfer(number int, node string, from, to, amount int, outcome history.Outcome, left ...Row) Write {
	w := wrote(number, node, updateRows, 0, outcome, left...)
	w.IDs, w.Amounts = []int{from, to}, []int{-amount, amount}
	return w
}

func state(rows []Row, numbers ...int) State { return State{rows, numbers} }

func TestJudge(t *testing.T) {
	var (
		first   = wrote(1, "n1", insertRows, 1, acked, Row{0, 1, 1})
		second  = wrote(2, "n2", updateRows, 10, acked, Row{0, 11, 2})
		refused = wrote(2, "n2", updateRows, 10, failed)
		deleted = wrote(2, "n2", deleteRows, 0, acked)
		third   = wrote(3, "n3", updateRows, 100, acked, Row{0, 111, 3})
		stale   = wrote(3, "n3", updateRows, 100, acked, Row{0, 101, 3})
		inVain  = wrote(3, "n3", updateRows, 100, acked)
		again   = wrote(3, "n3", insertRows, 7, acked, Row{0, 7, 3})

		opened = Write{
			Number: 1, Command: insertRows, IDs: []int{0, 1, 2}, Amounts: []int{0, 0, 0},
			Attempt: ledger.Attempt{Node: "n1", Outcome: acked}, Left: []Row{{0, 0, 1}, {1, 0, 1}, {2, 0, 1}},
		}
		doubt    = transfer(2, "n1", 0, 1, 100, unknown, Row{0, -100, 2}, Row{1, 100, 2}, Row{2, 0, 1})
		told     = transfer(2, "n1", 0, 1, 100, acked, doubt.Left...)
		with     = transfer(3, "n2", 1, 2, 10, acked, Row{0, -100, 2}, Row{1, 90, 3}, Row{2, 10, 3})
		without  = transfer(3, "n2", 1, 2, 10, acked, Row{0, 0, 1}, Row{1, -10, 3}, Row{2, 10, 3})
		readsOld = transfer(3, "n2", 1, 2, 10, acked, Row{0, 0, 1}, Row{1, 90, 3}, Row{2, 10, 3})
		half     = []Row{{0, -100, 2}, {1, -10, 3}, {2, 10, 3}}
	)
	for name, c := range map[string]struct {
		writes []Write
		// ends has the states of n1 and n2, or one for both.
		ends []State
		want string
	}{
		"three additions":     {[]Write{first, second, third}, []State{state(third.Left, 1, 2, 3)}, ""},
		"inserted again":      {[]Write{first, deleted, again}, []State{state(again.Left, 1, 2, 3)}, ""},
		"a failure":           {[]Write{first, refused, stale}, []State{state(stale.Left, 1, 3)}, ""},
		"no answer, counts":   {[]Write{opened, doubt, with}, []State{state(with.Left, 1, 2, 3)}, ""},
		"no answer, left out": {[]Write{opened, doubt, without}, []State{state(without.Left, 1, 3)}, ""},
		"a stale read":        {[]Write{opened, told, readsOld}, []State{state(with.Left, 1, 2, 3)}, ""},

		"101 on all nodes":   {[]Write{first, second, stale}, []State{state(stale.Left, 1, 2, 3)}, LostWrite},
		"the row was gone":   {[]Write{first, second, inVain}, []State{state(second.Left, 1, 2, 3)}, LostWrite},
		"moved to a laggard": {[]Write{opened, told, without}, []State{state(half, 1, 2, 3)}, LostWrite},
		"half returns":       {[]Write{opened, doubt, without}, []State{state(half, 1, 2, 3)}, LostWrite},
		"built on, left out": {[]Write{opened, doubt, with}, []State{state(with.Left, 1, 3)}, LostWrite},
		"half stays":         {[]Write{opened, doubt, without}, []State{state(half, 1, 3)}, "last_write"},
		"deleted, and back":  {[]Write{first, deleted}, []State{state(first.Left, 1, 2)}, "last_write"},
		"inserted, and gone": {[]Write{first, deleted, again}, []State{state(nil, 1, 2, 3)}, "last_write"},
		"two copies":         {[]Write{first}, []State{state([]Row{{0, 1, 1}, {0, 1, 1}}, 1)}, "last_write"},
		"a transfer is lost": {[]Write{opened, told, without}, []State{state(without.Left, 1, 3)}, "acknowledged"},
		"a failure counts":   {[]Write{first, refused}, []State{state(second.Left, 1, 2)}, "phantom"},
		"overtaken on one node": {
			[]Write{first, second}, []State{state(second.Left, 1, 2), state(first.Left, 1, 2)}, "last_write",
		},
		"no answer, on one node": {
			[]Write{opened, doubt}, []State{state(doubt.Left, 1, 2), state(opened.Left, 1)}, "whole",
		},
	} {
		ends := map[string]State{"n1": c.ends[0], "n2": c.ends[len(c.ends)-1]}
		found, got := Judge(History{"client": {Writes: c.writes, Ends: ends}}), ""
		for _, v := range found {
			got += v.Checker
		}
		if got != c.want {
			t.Errorf("%s: want %q, got %v", name, c.want, found)
		}
	}
}

func TestViolationHasTheHistory(t *testing.T) {
	writes := []Write{
		wrote(1, "n1", insertRows, 1, acked, Row{0, 1, 1}),
		wrote(2, "n2", updateRows, 10, unknown, Row{0, 11, 2}),
		wrote(3, "n3", updateRows, 100, acked, Row{0, 101, 3}),
	}
	h := History{"client": {Writes: writes, Ends: map[string]State{"n1": state(writes[2].Left, 1, 2, 3)}}}
	want := strings.Join([]string{
		"client: #3 left [(row 0 = 101, by #3)] on n3; one server would have [(row 0 = 111, by #3)]",
		"#1 on n1, 1.000s to 1.001s: INSERT rows [0] by [1] left [(row 0 = 1, by #1)]: committed",
		"#2 on n2, 2.000s to 2.001s: UPDATE rows [0] by [10] left [(row 0 = 11, by #2)]: unknown, in the ledgers of [n1]",
		"#3 on n3, 3.000s to 3.001s: UPDATE rows [0] by [100] left [(row 0 = 101, by #3)]: committed",
	}, "\n      ")
	if got := Judge(h); len(got) != 1 || got[0].Detail != want {
		t.Errorf("got %v\nwant %s", got, want)
	}
	if got := h.Count(); got != (Counts{Transactions: 3, Acknowledged: 2, Handovers: 1}) {
		t.Errorf("counted %+v", got)
	}
}
