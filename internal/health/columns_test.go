package health

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"healer/config"
	"healer/internal/sql/schema"
	"healer/topology"
)

func TestTablesByColumnAreChecked(t *testing.T) {
	t.Parallel()
	users, part := topology.TableName{Schema: "public", Name: "Users"}, topology.TableName{Schema: "public", Name: "part"}
	good := schema.Listed{As: users, Name: users, OwnFull: true, HasKey: true}
	for name, c := range map[string]struct {
		spoil func(*Facts)
		want  []string
	}{
		"all is well": {func(*Facts) {}, nil},
		"no table":    {func(f *Facts) { f.Servers["n2"] = Server{} }, []string{"n2 by_column_unknown"}},
		"no key": {func(f *Facts) {
			f.Servers["n2"].ByColumn[0].HasKey = false
		}, []string{"n2 by_column_key"}},
		"a partition without old rows": {func(f *Facts) {
			f.Servers["n3"] = Server{ByColumn: []schema.Listed{good, {As: users, Name: part, HasKey: true}}}
		}, []string{"n3 by_column_identity"}},
		"a generated column": {func(f *Facts) {
			f.Servers["n1"] = Server{ByColumn: []schema.Listed{{As: users, Name: users, HasKey: true, Unsent: true}}}
		}, []string{"n1 by_column_unsent"}},
		"only reported": {func(f *Facts) { f.Config.Verification.Repair = config.ReportRows }, []string{" by_column_unused"}},
		"no history":    {func(f *Facts) { f.Config.History.Keep = 0 }, []string{" by_column_unused"}},
		"Spock":         {func(f *Facts) { f.Observation.Nodes[0].Engine = "spock" }, []string{" by_column_unused"}},
	} {
		f := healthy()
		f.Config.ByColumn, f.Config.History = []topology.TableName{users}, config.Defaults().History
		f.Config.Verification = config.Verification{Mode: config.VerifyContinuously, Repair: config.RepairRows}
		for _, n := range f.Observation.Names() {
			f.Servers[n] = Server{ByColumn: []schema.Listed{good}}
		}
		c.spoil(&f)
		var got []string
		for _, found := range Examine(f) {
			got = append(got, found.Node+" "+found.Code)
		}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}
