package rowsync

import (
	"fmt"
	"math/big"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"healer/internal/sql/schema"
)

// TestSumsSeeWhatXORHides: two copies of one row on one node, two of another on the other. By XOR
// both are zero, and so are four copies, and none.
func TestSumsSeeWhatXORHides(t *testing.T) {
	of := func(rows ...uint64) (s sum, xor uint64) {
		for _, r := range rows {
			s = s.add(sum{rows: 1, hi: r, lo: r * 31})
			xor ^= r
		}
		return s, xor
	}
	a, xa := of(7, 7, 1)
	b, xb := of(9, 9, 1)
	if xa != xb {
		t.Fatal("the case does not show what it should")
	}
	if alike([]sum{a, b}) {
		t.Error("the sums are the same")
	}
}

// TestSum compares with arithmetic on whole numbers: order and parts do not matter.
func TestSum(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		his := rapid.SliceOf(rapid.Int64()).Draw(t, "hi")
		total, parts := new(big.Int), sum{}
		for _, h := range his {
			total.Add(total, big.NewInt(h))
			p, err := parseSum([]byte("1"), []byte(big.NewInt(h).String()), nil)
			if err != nil {
				t.Fatal(err)
			}
			parts = parts.add(p)
		}
		whole, err := parseSum([]byte(fmt.Sprint(len(his))), []byte(total.String()), nil)
		if err != nil || whole != parts {
			t.Fatalf("%+v of the whole, %+v of the parts, %v", whole, parts, err)
		}
	})
	for _, bad := range []string{"", "x", "1.5", "NaN"} {
		if _, err := parseSum([]byte("1"), []byte(bad), []byte("0")); err == nil {
			t.Errorf("%q is taken for a sum", bad)
		}
	}
}

func TestDiffering(t *testing.T) {
	got := differing([]map[string]string{
		{"same": "x", "other": "x", "first": "x", "not third": "x"},
		{"same": "x", "other": "y", "second": "x", "not third": "x"},
		{"same": "x", "other": "x"},
	})
	if diff := cmp.Diff([]string{"first", "not third", "other", "second"}, got); diff != "" {
		t.Error(diff)
	}
	if got := differing([]map[string]string{{}, {}}); len(got) != 0 {
		t.Errorf("nothing differs: %v", got)
	}
}

func TestSuspects(t *testing.T) {
	got := suspects([][]sum{
		{1: {rows: 5}, 2: {rows: 5, hi: 1}, 3: {rows: 5}, 7: {rows: 20}, 8: {rows: 1}},
		{1: {rows: 5}, 2: {rows: 5, hi: 2}, 3: {rows: 6}, 6: {rows: 1}, 8: {}},
	}, 11)
	if diff := cmp.Diff([][]int{{2, 3}, {6}, {7}, {8}}, got); diff != "" {
		t.Error(diff)
	}
}

// TestChunksCoverAllPages whatever the estimates say.
func TestChunksCoverAllPages(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		d := &definition{Table: &schema.Table{Size: schema.Size{
			Pages: rapid.Int64Range(0, 500).Draw(t, "pages"),
			Rows:  rapid.Int64Range(0, 1e6).Draw(t, "rows"),
		}}}
		at := int64(0)
		all := d.chunks(rapid.Int64Range(1, 10_000).Draw(t, "chunk"))
		for i, c := range all {
			if c.first != at || c.last != (i == len(all)-1) || (!c.last && c.behind <= c.first) {
				t.Fatalf("chunk %d is %+v, want one from page %d", i, c, at)
			}
			at = c.behind
		}
	})
}

func TestSharedKey(t *testing.T) {
	def := func(keys ...[]string) *definition {
		table := &schema.Table{Columns: []schema.Column{{Name: "a", NotNull: true}, {Name: "b", NotNull: true}, {Name: "null"}}}
		for _, k := range keys {
			table.Keys = append(table.Keys, schema.UniqueIndex{Columns: table.RowOf(k)})
		}
		return &definition{Table: table}
	}
	null := []string{"a", "null"}
	a, b, ab, ba := []string{"a"}, []string{"b"}, []string{"a", "b"}, []string{"b", "a"}
	for name, c := range map[string]struct {
		defs []*definition
		want []string
	}{
		"one key":              {[]*definition{def(a), def(a)}, a},
		"columns turned round": {[]*definition{def(ab), def(ba)}, ab},
		"the second is shared": {[]*definition{def(a, b), def(b)}, b},
		"none is shared":       {[]*definition{def(a), def(ab)}, nil},
		"a key may be NULL":    {[]*definition{def(null), def(null)}, nil},
		"no key":               {[]*definition{def(), def(a)}, nil},
	} {
		if got := sharedKey(c.defs); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

// TestLayout: statements stay within their limits, and are small enough for all readers.
func TestLayout(t *testing.T) {
	o := Options{}.complete()
	gentle := o
	gentle.Pause = 1
	for name, c := range map[string]struct {
		o           Options
		rows, bytes int64
		want        layout
	}{
		"never analyzed": {o, 0, 0, layout{16, 16384}},
		"small":          {o, 5000, 1 << 20, layout{128, 16384}},
		"two readers":    {o, 2_000_000, 200 << 20, layout{32768, 1_000_001}},
		"large":          {o, 1 << 40, 1 << 47, layout{1 << 18, 256 * 16384}},
		"rows of 1 MB":   {o, 1_000_000, 1 << 40, layout{4096, 16384}},
		"with rests":     {gentle, 2_000_000, 200 << 20, layout{16384, 4 * 16384}},
	} {
		if got := layoutFor(c.o, c.rows, c.bytes); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

func TestConclude(t *testing.T) {
	for name, c := range map[string]struct {
		tables []Table
		want   Result
	}{
		"nothing compared":    {nil, Incomplete},
		"equal":               {[]Table{{}, {}}, Equal},
		"all repaired":        {[]Table{{Differing: 2, Repaired: 2, Listed: 2}}, Equal},
		"some repaired":       {[]Table{{Differing: 2, Repaired: 1}}, Differ},
		"a problem":           {[]Table{{}, {Problem: "x"}}, Incomplete},
		"unsettled":           {[]Table{{Unsettled: 1}}, Incomplete},
		"differ and problem":  {[]Table{{Differing: 1}, {Problem: "x"}}, Differ},
		"repaired, unsettled": {[]Table{{Differing: 1, Repaired: 1, Unsettled: 1}}, Incomplete},
	} {
		r := Report{Tables: c.tables}
		r.conclude()
		if r.Result != c.want {
			t.Errorf("%s: %s, want %s", name, r.Result, c.want)
		}
	}
}
