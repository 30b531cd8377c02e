package unblock

import (
	"slices"
	"testing"

	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// TestIncomingCollides: a row of the receiver does not block the change of the same row,
// nor changes after it was changed in the same transaction.
func TestIncomingCollides(t *testing.T) {
	t.Parallel()
	b := &wal.Binding{Key: []schema.KeyColumn{{Name: "id"}}, KeyAt: []int{0}, Updates: true}
	text := func(values ...string) wal.Tuple {
		var out wal.Tuple
		for _, v := range values {
			d := wal.Datum{Kind: wal.DatumText, Text: []byte(v)}
			if v == "" {
				d = wal.Datum{Kind: wal.DatumNull}
			}
			out = append(out, d)
		}
		return out
	}
	in := &incomingTable{
		b: b, touched: map[string]int{},
		uniques: []otherUnique{{at: []int{1}}, {at: []int{2, 3}}},
	}
	for _, m := range []wal.Change{
		{Kind: wal.MsgUpdate, New: text("1", "7", "a", "b")},
		{Kind: wal.MsgDelete, Old: text("2")},
		{Kind: wal.MsgInsert, New: text("3", "", "c", "d")},
		{Kind: wal.MsgUpdate, Old: text("4"), New: text("5", "8", "", "e")},
		{Kind: wal.MsgInsert, New: text("6", "", "", "f")},
	} {
		in.change(&m)
	}
	var takes []string
	for _, k := range in.uniqueChanges {
		met := k.key[0] + ":"
		for _, other := range []string{"1", "2", "3", "4", "5", "6", "9"} {
			if in.collides(k, keyset.Key{other}) {
				met += " " + other
			}
		}
		takes = append(takes, met)
	}
	if want := []string{"1: 2 3 4 5 6 9", "3: 4 5 6 9", "5: 6 9"}; !slices.Equal(takes, want) {
		t.Errorf("%q, want %q", takes, want)
	}
	if v := in.uniqueChanges[1].values; v[0] != nil || !slices.Equal(v[1], keyset.Key{"c", "d"}) {
		t.Errorf("%q: want no value for NULL, and those of two columns", v)
	}
	if want := []keyset.Key{{"3"}, {"5"}, {"6"}}; !slices.EqualFunc(in.created, want, slices.Equal) {
		t.Errorf("%q are created, want %q", in.created, want)
	}
}
