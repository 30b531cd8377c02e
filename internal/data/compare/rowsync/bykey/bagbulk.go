package bykey

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/integrity"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// addedAtOnce is how many rows one statement adds to a table without a key. It is large because each statement scans the table.
const addedAtOnce = 1000

// addition is a row of which a replica lacks copies.
type addition struct {
	*Decision
	have, more int
	by         keyset.Stamp
}

// addCopies adds the missing copies of rows in a table without a key, in bulk. It returns the rows that are left to repair:
// those of which a replica has too many copies, and those that a replica has rejected.
//
// All rows of one statement share a transaction, and get the latest of their commit times. That is safe, because a later time
// cannot make a row look deleted.
func (t *Compared) addCopies(ctx context.Context, todo []*Decision) (left []*Decision, err error) {
	lacking := make([]map[string][]addition, len(t.On))
	for _, s := range todo {
		target := s.copies()
		if slices.ContainsFunc(s.Versions, func(have conflict.Version) bool { return have.Copies() > target }) {
			left = append(left, s)
			continue
		}
		for i, have := range s.Versions {
			if by := s.authorOn(i); have.Copies() < target {
				if lacking[i] == nil {
					lacking[i] = map[string][]addition{}
				}
				lacking[i][by.Author] = append(lacking[i][by.Author], addition{s, have.Copies(), target - have.Copies(), by})
			}
		}
	}
	for i, authors := range lacking {
		for _, rows := range authors {
			for some := range slices.Chunk(rows, addedAtOnce) {
				err := t.On[i].addRows(ctx, some)
				if isRefusal(err) {
					for _, a := range some {
						left = append(left, a.Decision)
					}
				} else if err != nil {
					return nil, err
				}
			}
		}
	}
	return left, nil
}

// addRows adds copies of rows in one transaction. It skips a row whose number of copies has changed since the comparison.
func (r *Replica) addRows(ctx context.Context, all []addition) error {
	by := slices.MaxFunc(all, func(a, b addition) int {
		if a.by.After(b.by) {
			return 1
		}
		return -1
	}).by
	keys, have, more := make([]keyset.Key, len(all)), make([]string, len(all)), make([]string, len(all))
	added := make([]integrity.Write, len(all))
	for i, a := range all {
		if len(r.guard.Outgoing) > 0 {
			added[i].New = integrity.RowOf(schema.KeyNames(r.Key), a.Key.Values())
		}
		keys[i], have[i], more[i] = a.Key, strconv.Itoa(a.have), strconv.Itoa(a.more)
	}
	// No index helps this join, and a hash join reads the table only once.
	if err := db.Configure(ctx, r.Conn, []db.Setting{db.Set("enable_hashjoin", "on")}); err != nil {
		return r.Wrap(err)
	}
	refused := r.writeAt(ctx, by, r.addRowsSQL(), append(wholeArrays(keys), db.TextArray(have), db.TextArray(more)), r.guard.Checks(added)...)
	if refused != nil && !isRefusal(refused) {
		return refused
	}
	if err := db.Configure(ctx, r.Conn, []db.Setting{db.Set("enable_hashjoin", "off")}); err != nil {
		return r.Wrap(err)
	}
	return refused
}

// addRowsSQL renders the statement; its parameters are an array for each column, the numbers of copies
// that were there, and those to be added.
func (r *Replica) addRowsSQL() string {
	var names, args, columns, values []string
	for i, k := range r.Key {
		n := strconv.Itoa(i + 1)
		names, args = append(names, schema.QuoteIdent(k.Name)), append(args, "$"+n+"::text[]")
		columns, values = append(columns, "k"+n), append(values, "k.k"+n+"::"+k.Type)
	}
	for i, name := range []string{"have", "more"} {
		args, columns = append(args, "$"+strconv.Itoa(len(r.Key)+i+1)+"::int[]"), append(columns, name)
	}
	return "WITH k AS MATERIALIZED (SELECT k.*, ROW(" + strings.Join(values, ", ") + ")::text AS r FROM unnest(" + strings.Join(args, ", ") +
		") WITH ORDINALITY AS k(" + strings.Join(columns, ", ") + ", i)), now AS MATERIALIZED (SELECT k.i, count(t.r) AS n FROM k LEFT JOIN (SELECT " +
		r.rowText() + " AS r FROM " + r.Tab.Only() + " AS t OFFSET 0) AS t ON t.r OPERATOR(pg_catalog.=) k.r GROUP BY k.i) INSERT INTO " +
		r.Tab.SQL() + " (" + strings.Join(names, ", ") + ") OVERRIDING SYSTEM VALUE SELECT " + strings.Join(values, ", ") +
		" FROM k JOIN now ON now.i = k.i AND now.n = k.have, generate_series(1, k.more)"
}
