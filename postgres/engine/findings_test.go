package engine

import "testing"

func TestEffectiveWALLevelCounts(t *testing.T) {
	t.Parallel()
	for effective, want := range map[string]int{"": 1, "replica": 1, "logical": 0} {
		got := settings(base{Settings: map[string]string{"wal_level": "replica", "effective_wal_level": effective}})
		if len(got) != want {
			t.Errorf("effective_wal_level %q: %v", effective, got)
		}
	}
}
