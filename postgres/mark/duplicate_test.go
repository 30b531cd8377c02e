package mark_test

import (
	"reflect"
	"strings"
	"testing"

	"healer/postgres/mark"
	"healer/topology"
)

func TestDuplicateMarks(t *testing.T) {
	t.Parallel()
	of := func(key string) topology.Duplicate {
		return topology.Duplicate{
			State: topology.DuplicateMerging, Table: topology.TableName{Schema: "a:b", Name: `"ü"`}, Columns: []string{"tenant", "id"},
			Keys: [2][]string{{"", key}, {"7", "0b0e3c1e-9d4f-4f0a-8f3e-5c1d2a7b9e10"}}, Nodes: [2]string{"n1", "n2"}, Unique: "lower(mail)",
			Referenced: map[string][2]string{"code": {"a", "b"}}, Ordered: true, Since: 851616000000000,
		}
	}
	d := of("x:y")
	name, fits := mark.Duplicate("app", d)
	d.Mark = name
	if got, ok := mark.ParseDuplicate("app", name); !fits || !ok || !reflect.DeepEqual(got, d) {
		t.Errorf("%s is %+v (%t, %t), want %+v", name, got, fits, ok, d)
	}
	if _, ok := mark.ParseDuplicate("ap", name); ok {
		t.Error("it is a mark of another database too")
	}
	for _, key := range []string{strings.Repeat("k", 300), "\xff"} {
		if _, fits := mark.Duplicate("app", of(key)); fits {
			t.Errorf("a mark names the key %q", key)
		}
	}
}
