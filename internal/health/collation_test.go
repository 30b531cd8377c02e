package health

import (
	"slices"
	"testing"
)

func TestCollationMismatchIsNamed(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		found            CollationMismatch
		reindex, refresh string
	}{
		{CollationMismatch{}, `REINDEX DATABASE "app"`, `ALTER DATABASE "app" REFRESH COLLATION VERSION`},
		{CollationMismatch{Name: "s.os", Indexes: []string{"s.a", "s.b"}}, "REINDEX INDEX s.a; REINDEX INDEX s.b", "ALTER COLLATION s.os REFRESH VERSION"},
		{CollationMismatch{Name: "s.os", Indexes: slices.Repeat([]string{"s.a"}, 6)}, `REINDEX DATABASE "app"`, "ALTER COLLATION s.os REFRESH VERSION"},
	} {
		f := healthy()
		f.Collations = map[string][]CollationMismatch{"n2": {c.found}}
		want := "on n2: " + c.reindex + "; when that has succeeded: " + c.refresh + "; then: healer verify --repair --dry-run"
		if got := Examine(f); len(got) != 1 || got[0].Remedy != want {
			t.Errorf("%+v: want the remedy %s", got, want)
		}
		if got := ByNode(f)["n2"]; len(got) != 1 || got[0].Code != "collation_version" || got[0].Blocking {
			t.Errorf("the status has %+v", got)
		}
	}
}
