package verify

import (
	"context"
	"sync"

	"healer/internal/data/migration/drift"
)

// schemaNotes compares the schemas and the materialized views while the rows are compared, if that is wanted. The function that it
// returns waits for the result.
func (m *comparison) schemaNotes(ctx context.Context, wanted bool) func() []string {
	if !wanted {
		return func() []string { return nil }
	}
	notes := sync.OnceValue(func() (out []string) {
		compared := m.group.Seen
		compared.Nodes = m.group.Nodes
		report, err := drift.Source{Servers: m.Servers, Local: m.Config.Schema.Local}.Read(ctx, compared)
		for _, node := range m.group.Names() {
			for _, f := range report.Findings(node) {
				out = append(out, node+": "+f.Detail+" ("+f.Code+"); "+f.Remedy)
			}
		}
		if err != nil && ctx.Err() == nil {
			out = append(out, "the schemas were not compared: "+err.Error())
		}
		return append(out, m.viewNotes(ctx)...)
	})
	go notes()
	return notes
}
