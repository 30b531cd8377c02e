package duplicate

import (
	"testing"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/integrity"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

func TestWhichRowsAreOneThing(t *testing.T) {
	t.Parallel()
	owner := []schema.ForeignKey{{ChildColumns: []string{"k"}}}
	for _, c := range []struct {
		name, keyName, keyType string
		outgoing               []schema.ForeignKey
		counted                []string
		note                   []byte
		want                   string
	}{
		{name: "a number for a key", keyName: "k", keyType: "int8"},
		{name: "a UUID", keyName: "k", keyType: "uuid"},
		{name: "a text that is called id", keyName: "id", keyType: "text"},
		{name: "a code", keyName: "k", keyType: "text", want: "they differ in k"},
		{name: "the key of its owner", keyName: "k", keyType: "int8", outgoing: owner, want: "they differ in k"},
		{name: "an empty text and NULL", keyName: "k", keyType: "int8", note: []byte{}, want: "they differ in note"},
		{name: "one number of a sequence", keyName: "k", keyType: "int8", counted: []string{"v"}, want: "a sequence gave both rows the same v"},
	} {
		tab := &schema.Table{Columns: []schema.Column{
			{Name: c.keyName, BuiltinType: c.keyType}, {Name: "v", BuiltinType: "int4"}, {Name: "note", BuiltinType: "text"}, {Name: "made", BuiltinType: "timestamptz"},
		}}
		a := integrity.Row{c.keyName: []byte("1"), "v": []byte("7"), "note": nil, "made": []byte("early")}
		b := integrity.Row{c.keyName: []byte("2"), "v": []byte("7"), "note": c.note, "made": []byte("late")}
		if got := likenessOf(tab, []string{c.keyName}, c.outgoing, c.counted).Difference(a, b); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestATimeThatIsNotSetIsAState(t *testing.T) {
	t.Parallel()
	l := likenessOf(&schema.Table{Columns: []schema.Column{{Name: "deleted_at", BuiltinType: "timestamptz"}}}, nil, nil, nil)
	early, late, never := []byte("2026-01-01 00:00:00+00"), []byte("2026-01-02 00:00:00+00"), []byte("infinity")
	for _, c := range []struct {
		a, b  []byte
		alike bool
	}{{early, late, true}, {nil, nil, true}, {never, never, true}, {nil, late, false}, {early, nil, false}, {never, late, false}} {
		if got := l.Difference(integrity.Row{"deleted_at": c.a}, integrity.Row{"deleted_at": c.b}); (got == "") != c.alike {
			t.Errorf("%q and %q: %q", c.a, c.b, got)
		}
	}
}

// The outcome must not depend on which node has marked the rows.
func TestWhichRowGivesWay(t *testing.T) {
	t.Parallel()
	row := func(at int64, referrer string, isNew bool) Latest {
		version := conflict.Version{Present: true, Stamp: keyset.Stamp{At: at, Author: "n1"}}
		return Latest{Rival: conflict.Rival{Version: version, Referrer: referrer, Vanishes: isNew}}
	}
	kept := row(1, "orders", true)
	kept.Kept = true
	for _, c := range []struct {
		name  string
		a, b  Latest
		same  bool
		want  Outcome
		loser string
	}{
		{"one thing", row(1, "orders", true), row(2, "orders", true), true, Combine, "a"},
		{"one thing, of which one is an old row", row(1, "orders", false), row(2, "", true), true, Combine, "b"},
		{"two old rows", row(1, "orders", false), row(2, "", false), true, Ask, "a"},
		{"two things with children", row(1, "orders", true), row(2, "", true), false, Ask, "a"},
		{"the earlier has no children", row(1, "", true), row(2, "orders", true), false, Replace, "a"},
		{"the earlier is an old row", row(1, "", false), row(2, "orders", true), false, Revert, "a"},
		{"an operator keeps the earlier", kept, row(2, "orders", true), true, Combine, "b"},
	} {
		v := Verdict{Duplicate: topology.Duplicate{Keys: [2][]string{{"a"}, {"b"}}}, Rows: [2]Latest{c.a, c.b}}
		for _, v := range []Verdict{v, v.swapped()} {
			if got := choose(conflict.LastUpdateWins, v, c.same); got.Outcome != c.want || got.Keys[0][0] != c.loser {
				t.Errorf("%s: outcome %d for %s, want %d for %s", c.name, got.Outcome, got.Keys[0], c.want, c.loser)
			}
		}
	}
}
