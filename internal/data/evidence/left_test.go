package evidence

import (
	"fmt"
	"strings"
	"testing"

	"healer/internal/data/schema"
	"healer/internal/data/wal"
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
