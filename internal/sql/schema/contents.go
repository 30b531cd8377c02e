package schema

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/keyset"
)

// Stored returns the names of the columns that are not generated.
func (t *Table) Stored() (names []string) {
	for _, c := range t.Columns {
		if !c.Generated {
			names = append(names, c.Name)
		}
	}
	return names
}

// KeyNames returns the names of a key's columns.
func KeyNames(key []KeyColumn) []string {
	names := make([]string, len(key))
	for i, k := range key {
		names[i] = k.Name
	}
	return names
}

// ColumnList renders columns of the row t. They are not cast: a key is what the output functions of its types print, as
// in the WAL, and the cast to text of boolean, inet or char(n) gives something else.
func ColumnList(columns []string) string {
	quoted := make([]string, len(columns))
	for i, c := range columns {
		quoted[i] = "t." + QuoteIdent(c)
	}
	return strings.Join(quoted, ", ")
}

// ReadRows calls yield for each of the keys that has a row, with its index, the row's xmin and the values
// of the columns. The session is busy meanwhile.
func ReadRows(
	ctx context.Context, conn *pgconn.PgConn, t *Table, key []KeyColumn, keys []keyset.Key, columns []string,
	yield func(i int, xmin string, values [][]byte) error,
) (err error) {
	if len(keys) == 0 {
		return nil
	}
	res := conn.ExecParams(ctx, "SELECT k.i, t.xmin, "+ColumnList(columns)+" FROM "+JoinKeys(t, key), KeyArrays(keys), nil, nil, nil)
	for err == nil && res.NextRow() {
		row, values := res.Values(), make([][]byte, len(columns))
		for j, value := range row[2:] {
			values[j] = bytes.Clone(value)
		}
		var i int
		i, err = strconv.Atoi(string(row[0]))
		if err == nil {
			err = yield(i-1, string(row[1]), values)
		}
	}
	_, closed := res.Close()
	return errors.Join(err, closed)
}

// DigestOf renders the digest of a list of values.
func DigestOf(list string) string {
	return "encode(sha256(convert_to(ROW(" + list + ")::text, pg_client_encoding())), 'hex')"
}

// Digest is what DigestOf selects for values with these texts: a hash of the row as record_out writes it.
func Digest(values [][]byte) string {
	text := []byte{'('}
	for i, v := range values {
		if i > 0 {
			text = append(text, ',')
		}
		if v == nil || len(v) > 0 && !bytes.ContainsAny(v, "\"\\(), \t\n\v\f\r") {
			text = append(text, v...)
			continue
		}
		v = bytes.ReplaceAll(bytes.ReplaceAll(v, []byte(`\`), []byte(`\\`)), []byte(`"`), []byte(`""`))
		text = append(append(append(text, '"'), v...), '"')
	}
	sum := sha256.Sum256(append(text, ')'))
	return hex.EncodeToString(sum[:])
}
