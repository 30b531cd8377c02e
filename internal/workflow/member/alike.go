package member

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/postgres/engine"
	"healer/topology"
)

// alike refuses a rebuild unless all survivors publish the same rows and columns of every table. The copy contains only what
// the source's publications send, with their row filters and column lists. Rows that only another survivor would have sent
// would be missing for good.
func (r *filling) alike(ctx context.Context) error {
	for _, p := range r.peers {
		if p == r.source {
			continue
		}
		theirs, err := r.Engine.Published(ctx, p, r.to[p].Publications)
		if err != nil {
			return err
		}
		theirs, _ = withoutJournal(theirs)
		if said := differences(r.source, p, r.tables, theirs); len(said) > 0 {
			return codes.New("published_otherwise").On(p).
				Remedyf("give publications %s on %s and %s the same tables, WHERE conditions and column lists (ALTER "+
					"PUBLICATION ... SET TABLE), or remove these tables from the publications for now and copy "+
					"them by hand", strings.Join(r.to[p].Publications, ", "), r.source, p).
				Errorf("%s and %s publish different data, so the copy to %s would be incomplete: %s",
					r.source, p, r.node, strings.Join(said, "; "))
		}
	}
	return nil
}

// differences describes the tables of which two nodes do not send the same.
func differences(a, b string, of, other []engine.Replica) (said []string) {
	find := func(in []engine.Replica, t topology.TableName) (engine.Replica, bool) {
		i := slices.IndexFunc(in, func(r engine.Replica) bool { return r.TableName == t })
		if i < 0 {
			return engine.Replica{}, false
		}
		return in[i], true
	}
	for _, t := range of {
		o, ok := find(other, t.TableName)
		switch {
		case !ok:
			said = append(said, fmt.Sprintf("%s is published only by %s", t.TableName, a))
		case t.Filter != o.Filter:
			said = append(said, fmt.Sprintf("%s: %s sends %s, %s sends %s", t.TableName, a, rowsOf(t), b, rowsOf(o)))
		case !slices.Equal(t.Columns, o.Columns):
			said = append(said, fmt.Sprintf("%s: %s sends %s, %s sends %s", t.TableName, a, columnsOf(t), b, columnsOf(o)))
		}
	}
	for _, o := range other {
		if _, ok := find(of, o.TableName); !ok {
			said = append(said, fmt.Sprintf("%s is published only by %s", o.TableName, b))
		}
	}
	return said
}

func rowsOf(r engine.Replica) string {
	if r.Filter == "" {
		return "all rows"
	}
	return "rows WHERE " + r.Filter
}

func columnsOf(r engine.Replica) string {
	if r.Columns == nil {
		return "all columns"
	}
	return "columns " + strings.Join(r.Columns, ", ")
}
