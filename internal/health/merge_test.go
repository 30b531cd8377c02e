package health

import (
	"slices"
	"testing"

	"healer/config"
	"healer/internal/sql/schema"
	"healer/topology"
)

func TestTablesToMergeAreChecked(t *testing.T) {
	t.Parallel()
	users := topology.TableName{Schema: "public", Name: "users"}
	for name, c := range map[string]struct {
		spoil func(*Facts)
		want  []string
	}{
		"all is well": {func(*Facts) {}, nil},
		"no table":    {func(f *Facts) { f.Servers["n2"] = Server{} }, []string{"n2 merge_unknown"}},
		"turned off":  {func(f *Facts) { f.Config.Duplicates = config.StopAtDuplicates }, []string{" merge_unused"}},
	} {
		f := healthy()
		f.Config.Merge = []topology.TableName{users}
		for _, n := range f.Observation.Names() {
			f.Servers[n] = Server{Merge: []schema.Listed{{As: users, Name: users}}}
		}
		c.spoil(&f)
		var got []string
		for _, found := range Examine(f) {
			got = append(got, found.Node+" "+found.Code)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
