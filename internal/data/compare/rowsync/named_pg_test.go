package rowsync

import (
	"context"
	"testing"

	"healer/internal/sql/keyset"
)

// TestNamedRows compares only the rows that are named, by a key in any order, after what is on its way has
// arrived. Where the names are of no use, it is the whole table.
func TestNamedRows(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create table t (a int, b text, v int, primary key (a, b)); insert into t select i, 'b' || i, 0 from generate_series(1, 500) i`)
	p.exec("n2", `update t set v = 1 where a in (7, 8, 9); delete from t where a = 10`)
	s := table("t")
	s.KeyColumns, s.Keys = []string{"b", "a"}, []keyset.Key{{"b7", "7"}, {"b10", "10"}, {"b11", "11"}, {"b1000", "1000"}, {"b8", "8"}}
	arrives := func(context.Context) error {
		p.exec("n2", `update t set v = 0 where a = 8`)
		p.exec("n1", `update t set v = 2 where a = 11 and v = 0`)
		return nil
	}
	r := p.compare(Options{Barrier: arrives}, s)
	wantBrief(t, r, "public.t [10 b10] n1:1 n2:0 differs", "public.t [11 b11] n1:1 n2:1 differs", "public.t [7 b7] n1:1 n2:1 differs")
	if r.Rows != 5 {
		t.Errorf("%d rows were compared, want 5", r.Rows)
	}
	for name, spoil := range map[string]func(*Spec){
		"another key":          func(s *Spec) { s.KeyColumns = []string{"b", "v"} },
		"a part of the key":    func(s *Spec) { s.KeyColumns = []string{"b"} },
		"filters for the rows": func(s *Spec) { s.Filters = []string{"a < 10"} },
	} {
		s := s
		spoil(&s)
		if r := p.compare(Options{}, s); r.Rows < 9 || r.Result != Differ {
			t.Errorf("%s: %d rows were compared: %s", name, r.Rows, r.Result)
		}
	}
}
