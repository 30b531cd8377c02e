package subtables_test

import (
	"testing"
	"time"

	"healer/internal/subtables"
	"healer/topology"
)

func TestLongCopiesAreNotStuck(t *testing.T) {
	t.Parallel()
	a, b := topology.TableName{Name: "a"}, topology.TableName{Name: "b"}
	one := func(failures int64, tables ...subtables.Copy) subtables.Copies {
		return subtables.Copies{Tables: tables, Failures: failures}
	}
	for name, c := range map[string]struct {
		// at is the reading after so many looks.
		at      func(n int64) subtables.Copies
		stuck   string
		failing bool
	}{
		"a long copy, and one that waits for its worker": {at: func(n int64) subtables.Copies {
			return one(9, subtables.Copy{Table: a, PID: 1, Bytes: n}, subtables.Copy{Table: b})
		}},
		"a long catch-up": {at: func(n int64) subtables.Copies { return one(0, subtables.Copy{Table: a, PID: 1, Caught: n}) }},
		"a long copy that has failed once": {at: func(n int64) subtables.Copies {
			return one(n/70, subtables.Copy{Table: a, PID: 1 + n/70, Bytes: n % 70})
		}},
		"one that fails at once": {stuck: "a", failing: true, at: func(n int64) subtables.Copies { return one(n, subtables.Copy{Table: a}) }},
		"one that always fails at the same row": {stuck: "a", failing: true, at: func(n int64) subtables.Copies {
			return one(n/20, subtables.Copy{Table: a, PID: 1 + n/20, Bytes: n % 20})
		}},
		"one that fails beside a long one": {stuck: "b", failing: true, at: func(n int64) subtables.Copies {
			return one(n, subtables.Copy{Table: a, PID: 1, Bytes: n}, subtables.Copy{Table: b})
		}},
		"one that waits for a lock": {stuck: "a", at: func(int64) subtables.Copies { return one(3, subtables.Copy{Table: a, PID: 1}) }},
	} {
		var progress subtables.CopyProgress
		for n := range int64(100) {
			stuck, failing := progress.Take(c.at(n), time.Unix(5*n, 0), 30*time.Second)
			got := ""
			for _, table := range stuck {
				got += table.Name
			}
			if (c.stuck == "" || n > 50) && (got != c.stuck || failing != c.failing) || n < 6 && got != "" {
				t.Errorf("%s: at look %d %q is stuck, failing %v", name, n, got, failing)
				break
			}
		}
	}
}
