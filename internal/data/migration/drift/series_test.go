package drift

import (
	"testing"
	"time"
)

func TestSeriesIsOngoingFromItsSecondChangeUntilItRests(t *testing.T) {
	t.Parallel()
	const every = 2 * time.Second
	for name, c := range map[string]struct {
		// signs has the hash at each poll, and want a star where the schema is left unread.
		signs, want string
		limit       time.Duration
	}{
		"one change is read at once":  {"abbb", "....", time.Minute},
		"a deployment":                {"abcddd", "..**..", time.Minute},
		"changes far apart":           {"abbbbbc", ".......", time.Minute},
		"no end":                      {"abcdefg", "..**...", 3 * every},
		"another after an endless":    {"abcdeeeeefg", "..**......*", 3 * every},
		"without recorded migrations": {"abcd", "....", 0},
	} {
		s := series{sign: "a"}
		now := time.Now()
		got := ""
		for _, sign := range c.signs {
			now = now.Add(every)
			s = s.next(string(sign), now, every, c.limit)
			got += map[bool]string{true: "*", false: "."}[s.ongoing]
		}
		if got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
