package apply

import (
	"bytes"
	"testing"

	"healer/internal/data/repair/gate"
	"healer/internal/data/server/wal"
	"healer/internal/sql/schema"
)

func TestChangeThatOnlyAddsLosesNothingToSave(t *testing.T) {
	t.Parallel()
	table := &Table{Binding: &wal.Binding{
		Columns: []schema.Column{{Name: "id"}, {Name: "note"}, {Name: "coins", DeltaApply: true}},
	}}
	sets := []Param{{At: 0}, {At: 1}, {At: 2}}
	adds := []Param{{At: 0}, {At: 1}, {At: 2}, {At: 2, Old: true}}
	for _, c := range []struct {
		params []Param
		row    string
		want   bool
	}{
		{adds, "1 same 105", true},
		{adds, "1 other 105", false},
		{sets, "1 same 105", false},
	} {
		change := op{Table: table, st: &Statement{Params: c.params, sums: len(c.params) == len(adds)}, params: bytes.Fields([]byte("1 same 110 100"))}
		row := gate.Saved{Columns: []string{"id", "note", "coins"}, Values: bytes.Fields([]byte(c.row))}
		if got := change.onlyAddsTo(row); got != c.want {
			t.Errorf("parameters %v on the row %q: %v, want %v", c.params, c.row, got, c.want)
		}
	}
}
