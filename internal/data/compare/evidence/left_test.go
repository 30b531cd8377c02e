package evidence

import (
	"fmt"
	"strings"
	"testing"

	"healer/internal/data/server/wal"
	"healer/internal/sql/schema"
)

// The changes of a row come at the times 1, 2 and so on, and the third is the node's own write. Each is a value, "=" for a TOAST
// value that is left alone, or "-" for a DELETE.
func TestValuesThatAWriteHasLeftAlone(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		changes string
		altered int64
		want    string
	}{
		{"a b c d", 0, "map[body:c]"},
		{"a b = d", 0, "map[body:b]"},
		{"a = = d", 0, "map[body:a]"},
		{"= = = d", 0, "map[]"},
		{"a - = d", 0, "map[]"},
		{"a = = d", 2, "map[]"},
		{"a b = d", 2, "map[body:b]"},
	} {
		b := &wal.Binding{
			Rel: &wal.Relation{Columns: []wal.RelColumn{{Name: "body"}}},
			Tab: &schema.Table{Columns: []schema.Column{{Name: "body", Altered: c.altered}}},
		}
		row := followedRow{at: 3}
		for i, change := range strings.Fields(c.changes) {
			version, special := map[string]wal.Tuple{"=": {{Kind: wal.DatumUnchanged}}, "-": nil}[change]
			if !special {
				version = wal.Tuple{{Kind: wal.DatumText, Text: []byte(change)}}
			}
			row.change(b, version, int64(i)+1, true)
		}
		if got := fmt.Sprintf("%s", row.left); got != c.want {
			t.Errorf("%s, altered at %d: %s, want %s", c.changes, c.altered, got, c.want)
		}
	}
}

// The node's own write has name = mine and price = 7, and an older write of another node is applied over it.
func TestValuesOfAConvertedColumnAreNotPutBack(t *testing.T) {
	t.Parallel()
	const integer, bigint = 23, 20
	in := func(priceType uint32) *wal.Binding {
		return &wal.Binding{
			Rel: &wal.Relation{Columns: []wal.RelColumn{{Name: "name"}, {Name: "price", Type: priceType}}},
			Tab: &schema.Table{Created: 1, Columns: []schema.Column{{Name: "name", Altered: 1}, {Name: "price", Altered: 2}}},
		}
	}
	version := func(name, price string) wal.Tuple {
		return wal.Tuple{{Kind: wal.DatumText, Text: []byte(name)}, {Kind: wal.DatumText, Text: []byte(price)}}
	}
	for name, c := range map[string]struct {
		lastType    uint32
		rewritten   bool
		price, want string
	}{
		"not converted":                    {integer, false, "8", "map[name:mine price:7]"},
		"converted between the two":        {bigint, false, "7", "map[name:mine]"},
		"converted after both":             {integer, true, "7", "map[name:mine]"},
		"nothing shows what it has become": {integer, true, "8", "map[]"},
	} {
		row := followedRow{at: 4}
		row.change(in(integer), version("mine", "7"), 4, true)
		row.change(in(c.lastType), version("older", c.price), 3, false)
		if got := fmt.Sprintf("%s", row.inPresentShape(c.rewritten)); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}
