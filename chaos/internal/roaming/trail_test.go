package roaming

import "testing"

// TestWhereAClientMayWrite: the judge excuses nothing, so no client may make a write that is really concurrent.
func TestWhereAClientMayWrite(t *testing.T) {
	var (
		first   = wrote(1, "n1", insertRows, 1, acked, Row{0, 1, 1})
		deleted = wrote(2, "n2", deleteRows, 0, acked)
		refused = wrote(2, "n2", updateRows, 10, failed)
		doubt   = wrote(2, "n2", updateRows, 10, unknown, Row{0, 11, 2})
		further = wrote(3, "n3", updateRows, 100, unknown, Row{0, 101, 3})
	)
	for name, c := range map[string]struct {
		writes []Write
		node   string
		shows  State
		want   bool
	}{
		"its first write":               {nil, "n3", State{}, true},
		"the write has arrived":         {[]Write{first}, "n3", state(first.Left, 1), true},
		"it has not":                    {[]Write{first}, "n3", State{}, false},
		"its own node is not asked":     {[]Write{first}, "n1", State{}, true},
		"the row is deleted":            {[]Write{first, deleted}, "n3", state(nil, 1, 2), true},
		"the row has never arrived":     {[]Write{first, deleted}, "n3", State{}, false},
		"the row is back":               {[]Write{first, deleted}, "n3", state(first.Left, 1, 2), false},
		"after a failure":               {[]Write{first, refused}, "n3", state(first.Left, 1), true},
		"no answer, and it has arrived": {[]Write{first, doubt}, "n3", state(doubt.Left, 1, 2), true},
		"no answer, and it may arrive":  {[]Write{first, doubt}, "n1", state(first.Left, 1), false},
		"no answer, and not committed":  {[]Write{first, doubt}, "n2", state(first.Left, 1), true},
		"an earlier one may arrive":     {[]Write{first, doubt, further}, "n3", state(first.Left, 1), false},
	} {
		tr := trailOf(c.writes...)
		if got := tr.endsOn(c.node) || tr.settle(c.node, c.shows).shownBy(c.shows); got != c.want {
			t.Errorf("%s: may write on %s: %t", name, c.node, got)
		}
	}
}

func TestWhenATenantNeedNotLook(t *testing.T) {
	on := func(node string) Write { return wrote(1, node, updateRows, 1, acked) }
	doubt := wrote(2, "n1", updateRows, 1, unknown)
	for name, c := range map[string]struct {
		trail trail
		want  bool
	}{
		"acknowledged by the failed node":  {trailOf(on("n1")), true},
		"and then no answer":               {trailOf(on("n1"), doubt), true},
		"acknowledged by a node that runs": {trailOf(on("n2"), doubt), false},
		"nothing acknowledged":             {trailOf(doubt), false},
	} {
		if got := c.trail.coveredBy([]string{"n1"}); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

func trailOf(writes ...Write) trail {
	t := trail{writeOn("n1")}
	for _, w := range writes {
		t = t.after(w)
	}
	return t
}
