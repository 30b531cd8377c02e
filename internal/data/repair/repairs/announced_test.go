package repairs

import (
	"testing"

	"healer/internal/data/repair/gate"
)

func TestAVersionIsNewsOnce(t *testing.T) {
	t.Parallel()
	var a announced
	one, other := gate.Saved{Key: []string{"1"}, Values: [][]byte{[]byte("a")}}, gate.Saved{Key: []string{"1"}, Values: [][]byte{[]byte("b")}}
	for i, c := range []struct {
		saved []gate.Saved
		news  bool
	}{{nil, false}, {[]gate.Saved{one}, true}, {[]gate.Saved{one}, false}, {[]gate.Saved{one, other}, true}, {[]gate.Saved{other}, false}} {
		if got := a.anyNew(c.saved); got != c.news {
			t.Errorf("attempt %d: news is %t", i, got)
		}
	}
}
