package roaming

import (
	"testing"

	"healer/chaos/internal/ledger"
)

func TestLateWrites(t *testing.T) {
	converted := wrote(5, "n3", updateRows, 1, acked)
	converted.Changes = []string{convert}
	h := History{"client": {Client: 7, Table: item, Writes: []Write{
		wrote(1, "n3", insertRows, 1, acked),
		wrote(2, "n2", updateRows, 1, acked),
		wrote(3, "n3", updateRows, 1, failed),
		wrote(4, "n3", updateRows, 1, unknown),
		converted,
	}}}
	const own = "the rows with (client, id) = (7, 0) of roaming.item_2"
	for name, c := range map[string]struct {
		seen           int
		fenced, status string
		late           int
		want           bool
	}{
		"a fenced node's":   {1, "n2", own, 1, true},
		"a live node's":     {1, "n3", own, 1, false},
		"of both":           {0, "n2", own, 2, false},
		"nothing was late":  {2, "n2", own, 0, false},
		"another client's":  {1, "n2", own + " (8, 0)", 1, false},
		"of another table":  {1, "n2", own + "; rows of roaming.keyless", 1, false},
		"no table is named": {1, "n2", "a link has stopped", 1, false},
	} {
		late := h.LateWrites([]Attempt{
			{Change: convert, Tables: []string{item}, Attempt: ledger.Attempt{Outcome: failed}},
			{Change: convert, Tables: []string{item}, Attempt: ledger.Attempt{Outcome: acked}, Seen: map[int]int{7: c.seen}, Fenced: []string{c.fenced}},
			{Change: fill, Tables: []string{counter}, Attempt: ledger.Attempt{Outcome: acked}},
		})
		if got := OnlyFenced(c.status, late); len(late) != c.late || got != c.want {
			t.Errorf("%s: only of fenced nodes: %t; late are %v", name, got, late)
		}
	}
}
