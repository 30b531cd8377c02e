package engine

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestOptionsOfPostgreSQL19AreKept(t *testing.T) {
	t.Parallel()
	for row, want := range map[string]string{
		`{}`: "",
		`{"subretaindeadtuples": false, "submaxretention": 0, "subwalrcvtimeout": "-1"}`:  "",
		`{"subretaindeadtuples": true, "submaxretention": 900, "subwalrcvtimeout": "5s"}`: "retain_dead_tuples = true, max_retention_duration = 900, wal_receiver_timeout = '5s'",
	} {
		s := subscriptionSettings{PasswordRequired: true}
		if err := json.Unmarshal([]byte(row), &s); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(s.options(), ", "); got != want {
			t.Errorf("%s: %q", row, got)
		}
	}
}
