package rowsync

import (
	"fmt"
	"slices"
	"testing"

	"healer/internal/sql/keyset"
)

// A scan names a row as the WAL does, by the output of its key's type. The key that earlier versions have stored, a
// cast to text, still finds it, and not as a second row.
func TestKeysAreSpelledAsInTheWAL(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create domain flag as boolean; create domain switch as flag; create type mood as enum ('ok');
		create function shout(mood) returns text language sql return 'OK!'; create cast (mood as text) with function shout`)
	cases := []struct{ typ, output, cast string }{
		{"boolean", "t", "true"},
		{"switch", "f", "false"},
		{"char(4)", "a   ", "a"},
		{"inet", "10.0.0.1", "10.0.0.1/32"},
		{"inet", "::1", "::1/128"},
		{"cidr", "10.0.0.0/8", ""},
		{"boolean[]", "{t,f}", ""},
		{"name", "a b", ""},
		{`"char"`, `\351`, ""},
		{"mood", "ok", ""},
	}
	var scanned, stored []Spec
	var want []string
	for i, c := range cases {
		name := fmt.Sprint("t", i)
		p.both(fmt.Sprintf(`create table %s (k %s primary key, v int); insert into %[1]s values ('%[3]s', 1)`, name, c.typ, c.output))
		p.exec("n2", "update "+name+" set v = 2")
		want = append(want, fmt.Sprintf("public.%s [%s] n1:1 n2:1 differs", name, c.output))
		spec := table(name)
		scanned = append(scanned, spec)
		spec.KeyColumns, spec.Keys = []string{"k"}, []keyset.Key{{c.output}}
		if c.cast != "" {
			spec.Keys = append(spec.Keys, keyset.Key{c.cast})
		}
		stored = append(stored, spec)
	}
	wantBrief(t, p.compare(Options{}, scanned...), want...)
	for _, spec := range stored {
		slices.Reverse(spec.Keys)
	}
	if r := p.compare(Options{Repair: true}, stored...); r.Result != Equal || r.Repaired != int64(len(cases)) {
		t.Errorf("by the stored keys: %s, %d rows repaired, want %d", r.Result, r.Repaired, len(cases))
	}
	wantBrief(t, p.compare(Options{}, scanned...))
}
