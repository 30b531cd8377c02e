package drift

import (
	"testing"
	"time"
)

func TestSeriesIsOngoingUntilItRests(t *testing.T) {
	t.Parallel()
	const every = 2 * time.Second
	for name, c := range map[string]struct {
		// signs has the hash at each poll, and want a star where the schema is left unread.
		signs, want string
		limit       time.Duration
		deploying   bool
	}{
		"one change is read at once":  {"abbb", "....", time.Minute, false},
		"a deployment":                {"abcddd", "..**..", time.Minute, false},
		"changes far apart":           {"abbbbbc", ".......", time.Minute, false},
		"no end":                      {"abcdefg", "..**...", 3 * every, false},
		"another after an endless":    {"abcdeeeeefg", "..**......*", 3 * every, false},
		"a known deployment":          {"abcdd", ".***.", time.Minute, true},
		"the same, unrecorded":        {"abcdd", ".....", 0, true},
		"without recorded migrations": {"abcd", "....", 0, false},
	} {
		s := series{sign: "a"}
		now := time.Now()
		got := ""
		for _, sign := range c.signs {
			now = now.Add(every)
			s = s.next(string(sign), c.deploying, now, every, c.limit)
			got += map[bool]string{true: "*", false: "."}[s.ongoing]
		}
		if got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
