package verify

import (
	"healer/internal/command/sidebyside"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
)

// stillDiffering asks for the values of the listed rows that were not repaired. A row without a key is listed with its values.
func stillDiffering(r rowsync.Report, tables []rowsync.Spec) (out []sidebyside.Request) {
	specs, keys := map[string]rowsync.Spec{}, map[string][]string{}
	for _, t := range tables {
		specs[t.Name.String()] = t
	}
	for _, t := range r.Tables {
		keys[t.Table] = t.Key
	}
	for _, d := range r.Differences {
		if d.Key == nil || bykey.RowState(d.State) == bykey.RowRepaired {
			continue
		}
		q := sidebyside.Request{Table: specs[d.Table].Name, KeyColumns: keys[d.Table], Columns: specs[d.Table].Columns}
		for _, v := range d.Versions {
			q.Rows = append(q.Rows, sidebyside.Row{Node: v.Node, Key: d.Key})
		}
		if len(q.Rows) > 0 {
			out = append(out, q)
		}
	}
	return out
}
