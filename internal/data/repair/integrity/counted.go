package integrity

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// An application that computes max(id) + 1 can give the same key to two different things, just as a sequence on each node
// would. The catalogs do not show this, but the rows do. The case to tell it from is an upsert, which takes its key from
// elsewhere and describes the same thing twice.

// Namesakes are two rows with the same key.
type Namesakes struct {
	Key  keyset.Key
	A, B Row
}

// CountedTwice returns, for each pair, why its rows look like two different things that were given the same number; "" if they
// do not. If they do, neither row may take over the other's children.
func (g *Guard) CountedTwice(ctx context.Context, conn *pgconn.PgConn, pairs []Namesakes) ([]string, error) {
	why, at := make([]string, len(pairs)), g.counter()
	if at < 0 || len(pairs) == 0 {
		return why, nil
	}
	naming, err := g.namingColumns(ctx, conn, g.key[at].Name)
	if err != nil {
		return nil, err
	}
	inSeries, err := g.inSeries(ctx, conn, at, pairs)
	for i, p := range pairs {
		differing := g.differing(p)
		named := slices.IndexFunc(differing, func(c string) bool { return slices.Contains(naming, c) && p.A[c] != nil && p.B[c] != nil })
		switch {
		case named >= 0:
			why[i] = fmt.Sprintf("they differ in the unique column %s", differing[named])
		case len(differing) > 0 && inSeries[i]:
			why[i] = fmt.Sprintf("they differ in %s, and their %s looks like the next number from a counter", strings.Join(differing, ", "), g.key[at].Name)
		}
	}
	return why, err
}

// counter returns the position in the key of the column that an application may be incrementing; -1 if there is none.
func (g *Guard) counter() int {
	for at, k := range slices.Backward(g.key) {
		if c, _ := g.table.Column(k.Name); slices.Contains([]string{"int2", "int4", "int8", "numeric"}, c.BuiltinType) && g.ownsInKey(c.Name) {
			return at
		}
	}
	return -1
}

// differing returns the columns, other than timestamps, in which the rows differ.
func (g *Guard) differing(p Namesakes) (out []string) {
	for _, c := range g.table.Columns {
		a, inA := p.A[c.Name]
		b, inB := p.B[c.Name]
		if inA && inB && !strings.HasPrefix(c.BuiltinType, "timestamp") && ((a == nil) != (b == nil) || !bytes.Equal(a, b)) {
			out = append(out, c.Name)
		}
	}
	return out
}

// namingSQL selects the columns that identify a thing: those of a unique index that does not include the column $2. Columns
// with a default and UUIDs are left out, because each INSERT may generate a new value for them.
const namingSQL = `SELECT a.attname FROM pg_catalog.pg_index i
JOIN pg_catalog.pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = ANY ((i.indkey::int2[])[0:i.indnkeyatts - 1])
WHERE i.indrelid = $1::regclass AND i.indisunique AND NOT a.atthasdef AND a.attidentity = '' AND a.atttypid <> 'uuid'::regtype
AND NOT EXISTS (SELECT FROM pg_catalog.pg_attribute c WHERE c.attrelid = i.indrelid AND c.attname = $2 AND c.attnum = ANY (i.indkey))`

func (g *Guard) namingColumns(ctx context.Context, conn *pgconn.PgConn, counter string) (out []string, err error) {
	got, err := db.Query(ctx, conn, namingSQL, []byte(g.table.SQL()), []byte(counter))
	for _, row := range got {
		out = append(out, string(row[0]))
	}
	return out, err
}

// inSeries reports, for each pair, whether a row with the preceding number exists, or the pair's number is 1 in a composite key.
func (g *Guard) inSeries(ctx context.Context, conn *pgconn.PgConn, at int, pairs []Namesakes) ([]bool, error) {
	out := make([]bool, len(pairs))
	var asked []int
	var before []keyset.Key
	for i, p := range pairs {
		n, err := strconv.ParseInt(p.Key[at], 10, 64)
		if err != nil || n < 1 {
			continue
		}
		key := slices.Clone(p.Key)
		key[at], out[i] = strconv.FormatInt(n-1, 10), n == 1 && len(key) > 1
		asked, before = append(asked, i), append(before, key)
	}
	return out, schema.ReadRows(ctx, conn, g.table, g.key, before, schema.KeyNames(g.key), func(i int, _ string, _ [][]byte) error {
		out[asked[i]] = true
		return nil
	})
}
