package sequences

import (
	"math"
	"math/big"
	"testing"

	"pgregory.net/rapid"
)

// Up to the ends of the numbers, the next value is in the series, beyond what is used and within the range.
func TestBeyond(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := series{next: rapid.Int64().Draw(t, "next"), step: rapid.Uint64Range(1, 1<<63).Draw(t, "step")}
		s.last = rapid.Int64Range(s.next, math.MaxInt64).Draw(t, "last")
		end := rapid.Int64Range(math.MinInt64, s.last).Draw(t, "end")
		step := new(big.Int).SetUint64(s.step)
		rest := func(v int64) *big.Int {
			d := new(big.Int).Sub(big.NewInt(v), big.NewInt(s.next))
			return d.Mod(d, step)
		}
		final := new(big.Int).Sub(big.NewInt(s.last), rest(s.last)).Int64()
		next, ok := s.beyond(end)
		if ok != (final > end) || ok && (next <= end || next < s.next || next > s.last || rest(next).Sign() != 0) {
			t.Fatalf("%+v gives %d %v beyond %d", s, next, ok, end)
		}
	})
}
