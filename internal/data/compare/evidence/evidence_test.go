package evidence

import (
	"testing"

	"healer/internal/data/compare/conflict"
	"healer/internal/sql/keyset"
)

// The node is n1. The floor is transaction 500, committed at time 50.
func TestVouch(t *testing.T) {
	t.Parallel()
	const none, wrapped = -1, 1 << 32
	for name, c := range map[string]struct {
		kind, epoch int64
		remoteDDL   bool
		xid         uint32
		author      string
		at          int64
		want        conflict.Dating
		bound       int64
	}{
		"never rewritten":                    {none, 0, false, 400, "n1", 40, conflict.Exact, 40},
		"after the rewrite":                  {rewrite, 0, false, 600, "n1", 60, conflict.Exact, 60},
		"the rewrite":                        {rewrite, 0, false, 500, "n1", 50, conflict.Unconfirmed, 50},
		"hidden by DDL that began before it": {rewrite, 0, false, 501, "n1", 49, conflict.Unconfirmed, 49},
		"replicated, then VACUUM FULL":       {rewrite, 0, false, 400, "n2", 40, conflict.Exact, 40},
		"a replicated rewrite":               {rewrite, 0, true, 500, "n2", 50, conflict.AtLatest, keyset.Unknown},
		"restored from a dump":               {restore, 0, false, 499, "n1", 49, conflict.Unconfirmed, 49},
		"copied under an origin used again":  {load, 0, false, 499, "n2", 49, conflict.Unconfirmed, 49},
		"after a wraparound":                 {none, wrapped, false, 600, "n2", 60, conflict.Unconfirmed, 60},
		"before timestamps were kept":        {none, 0, false, 100, "", keyset.Unknown, conflict.AtLatest, 20},
	} {
		known := catalogs{node: "n1", next: c.epoch + 1000, first: 20, remoteDDL: c.remoteDDL}
		if c.kind != none {
			known.floors = map[uint32][]floor{7: {{kind: c.kind, xid: 500, at: 50}}}
		}
		v := conflict.Version{Present: true, Tuple: conflict.Tuple{Relation: 7, XID: c.xid}, Stamp: keyset.Stamp{At: c.at, Author: c.author}}
		known.checkTimestamp(&v)
		if v.Dating != c.want || v.Stamp.At != c.bound {
			t.Errorf("%s: %+v, want dating %d and time %d", name, v, c.want, c.bound)
		}
	}
}

func TestAFullHistoryKnowsWhatItHasForgotten(t *testing.T) {
	t.Parallel()
	h := &History{limit: 3, tables: map[uint32]*tableHistory{}}
	large, small := h.table(1), h.table(2)
	for row := range uint64(3) {
		h.note(large, row, change{})
	}
	h.note(small, 1, change{})
	if !large.gaps || len(large.last) != 0 || small.gaps || h.rows != 1 {
		t.Errorf("%d rows in %+v and %+v", h.rows, large, small)
	}
}
