package sequences

import (
	"math"
	"math/big"
	"testing"

	"pgregory.net/rapid"
)

func TestBeyond(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		q    sequence
		end  int64
		want int64
		ok   bool
	}{
		"by one":                 {sequence{Start: 1, Increment: 1, Min: 1, Max: math.MaxInt64}, 500, 1500, true},
		"its own series":         {sequence{Start: 2, Increment: 3, Min: 1, Max: math.MaxInt64}, 300, 3299, true},
		"of the series itself":   {sequence{Start: 3, Increment: 3, Min: 1, Max: math.MaxInt64}, 300, 3300, true},
		"before its start":       {sequence{Start: 90000, Increment: 1, Min: 1, Max: math.MaxInt64}, 5, 90000, true},
		"downwards":              {sequence{Start: -1, Increment: -2, Min: math.MinInt64, Max: -1}, -500, -2499, true},
		"no room for the margin": {sequence{Start: 1, Increment: 1, Min: 1, Max: 600}, 500, 501, true},
		"used up":                {sequence{Start: 1, Increment: 1, Min: 1, Max: 500}, 500, 0, false},
		"at the end of numbers":  {sequence{Start: 1, Increment: 1, Min: 1, Max: math.MaxInt64}, math.MaxInt64, 0, false},
	} {
		if got, ok := c.q.beyond(big.NewInt(c.end)); got != c.want || ok != c.ok {
			t.Errorf("%s: %d %v, want %d %v", name, got, ok, c.want, c.ok)
		}
	}
}

// Whatever values a column has, the next one is beyond them and in the sequence's own series.
func TestBeyondStaysInItsSeries(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		inc := rapid.Int64Range(-50, 50).Filter(func(n int64) bool { return n != 0 }).Draw(t, "increment")
		q := sequence{Start: rapid.Int64Range(-1000, 1000).Draw(t, "start"), Increment: inc, Min: -1e9, Max: 1e9}
		end := rapid.Int64Range(-100000, 100000).Draw(t, "end")
		next, ok := q.beyond(big.NewInt(end))
		ahead := (next - end) / inc
		if !ok || (next-q.Start)%inc != 0 || (ahead < sequenceMargin-1 && next != q.Start) {
			t.Fatalf("%+v gives %d %v behind %d", q, next, ok, end)
		}
	})
}

func TestSeries(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		increment, value, want int64
	}{
		"by one":    {1, 7, 0},
		"upwards":   {3, 7, 1},
		"downwards": {-3, 7, 1},
		"below 0":   {3, -1, 2},
		"none":      {4, 8, 0},
	} {
		if got := (sequence{Increment: c.increment}).series(c.value); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}
