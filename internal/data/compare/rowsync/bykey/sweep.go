package bykey

import (
	"context"
	"strings"

	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// A table that the gap has truncated is compared as a whole.

// sweepQuery selects the keys of all rows of a table.
func (r *Replica) sweepQuery() string {
	cols := make([]string, len(r.Key))
	for i, k := range r.Key {
		cols[i] = "t." + schema.QuoteIdent(k.Name)
	}
	return "SELECT " + strings.Join(cols, ", ") + " FROM " + r.Tab.Only() + " AS t"
}

// sweep records every row that the survivors have of a table which the gap truncated.
func (v *Verifier) sweep(ctx context.Context, t *Compared, touched *keyset.Table) error {
	for _, r := range t.On {
		res := r.Conn.ExecParams(ctx, r.sweepQuery(), nil, nil, nil, nil)
		for res.NextRow() {
			v.Touched.Add(t.Name, touched.Columns, touched.KeyOf(res.Values()), "")
		}
		if _, err := res.Close(); err != nil {
			return r.Wrap(err)
		}
	}
	return nil
}
