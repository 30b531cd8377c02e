package bykey

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// closeConverted counts rows as equal if they differ only because a column has another type on some nodes, as when json is
// changed to jsonb node by node. That is the case if every node has exactly what it would store on receiving one node's row, so
// that no repair could make them more equal.
func (v *Verifier) closeConverted(ctx context.Context, t *Compared, all []*Suspect) error {
	if t.Whole || len(all) == 0 || t.On[0].Tab == nil {
		return nil
	}
	first := t.On[0].conversion(t.Columns)
	if !slices.ContainsFunc(t.On, func(r *Replica) bool { return r.conversion(t.Columns) != first }) {
		return nil
	}
	for from := range t.On {
		open := slices.DeleteFunc(slices.Clone(all), func(s *Suspect) bool { return s.closed || s.missing() })
		for some := range slices.Chunk(open, bulkRows) {
			if err := t.closeConvertedFrom(ctx, from, some); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *Compared) closeConvertedFrom(ctx context.Context, from int, some []*Suspect) error {
	var sent [][][]byte
	var read []*Suspect
	err := t.On[from].rows(ctx, t.Columns, from, some, func(i int, values [][]byte) error {
		sent, read = append(sent, values), append(read, some[i])
		return nil
	})
	if err != nil || len(read) == 0 {
		return err
	}
	differs := make([]bool, len(read))
	for at, r := range t.On {
		got, err := db.Query(ctx, r.Conn, r.conversion(t.Columns), db.ColumnArrays(sent)...)
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok && (strings.HasPrefix(pg.Code, "22") || db.RefusedBy(pg.Code)) {
			return nil // the node cannot store these values
		}
		if err != nil {
			return r.Wrap(err)
		}
		for i, s := range read {
			differs[i] = differs[i] || string(got[i][0]) != s.Versions[at].Digest
		}
	}
	for i, s := range read {
		if !differs[i] {
			s.closeEqual()
		}
	}
	return nil
}

// conversion selects the digests that rows would have on the replica; its parameters are an array of texts
// for each column.
func (r *Replica) conversion(columns []string) string {
	var args, names, values []string
	for i, name := range columns {
		c, _ := r.Tab.Column(name)
		n := strconv.Itoa(i + 1)
		args, names, values = append(args, "$"+n+"::text[]"), append(names, "c"+n), append(values, "c"+n+"::"+c.Type)
	}
	return "SELECT " + schema.DigestOf(strings.Join(values, ", ")) + " FROM unnest(" + strings.Join(args, ", ") + ") WITH ORDINALITY AS k(" +
		strings.Join(names, ", ") + ", i) ORDER BY i"
}
