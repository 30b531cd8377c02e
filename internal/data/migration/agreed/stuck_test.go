package agreed_test

import (
	"testing"

	"healer/internal/data/migration/agreed"
)

func TestPartlyStuck(t *testing.T) {
	behind, stuck := map[agreed.Pair]bool{{Node: "n2", Peer: "n1"}: true}, map[string][]string{"n3": {"a record"}}
	for name, c := range map[string]struct {
		q    agreed.Question
		want bool
	}{
		"one is stuck, and one behind": {agreed.Question{Primary: "n1", Behind: behind, Stuck: stuck}, true},
		"none is behind":               {agreed.Question{Primary: "n1", Stuck: stuck}, false},
		"none is stuck":                {agreed.Question{Primary: "n1", Behind: behind}, false},
		"all nodes are written":        {agreed.Question{Behind: behind, Stuck: stuck}, false},
	} {
		if got := c.q.PartlyStuck(); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}
