package db

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/keyset"
	"healer/topology"
)

// Setting is a session's configuration parameter.
type Setting struct{ Name, Value string }

// Set is a parameter with its value.
func Set(name, value string) Setting { return Setting{Name: name, Value: value} }

// TextSettings make the text form of every value the same on all servers. They are the
// settings of PostgreSQL's own logical replication, and others that output functions
// depend on.
func TextSettings() []Setting {
	return []Setting{
		{"search_path", ""},
		{"datestyle", "ISO"},
		{"intervalstyle", "postgres"},
		{"extra_float_digits", "3"},
		{"bytea_output", "hex"},
		{"xmloption", "content"},
		{"lc_monetary", "C"},
		{"timezone", "UTC"},
		{"statement_timeout", "0"},
	}
}

// WriterSettings are the settings of a session that applies replicated changes.
func WriterSettings() []Setting {
	return append(TextSettings(),
		// As in an apply worker: foreign keys are not checked, and ordinary triggers do
		// not fire.
		Setting{"session_replication_role", "replica"},
		Setting{"default_transaction_isolation", "read committed"},
		Setting{"default_transaction_read_only", "off"},
		Setting{"default_transaction_deferrable", "off"},
		Setting{"idle_in_transaction_session_timeout", "0"},
		Setting{"lock_timeout", "0"},
		// A commit that waits for a synchronous standby keeps its locks, and so holds up clients.
		Setting{"synchronous_commit", "local"},
		// Fail instead of ignoring rows that a policy hides.
		Setting{"row_security", "off"},
		// Rows are found by their key. A plan made while the table was empty must not
		// remain a sequential scan when the table has grown.
		Setting{"plan_cache_mode", "force_generic_plan"},
		Setting{"enable_seqscan", "off"},
		Setting{"jit", "off"},
	)
}

// Configure sets the encoding and other session parameters in one round trip. It uses the simple protocol, the
// only one that a walsender supports.
func Configure(ctx context.Context, conn *pgconn.PgConn, settings []Setting) error {
	if err := conn.Exec(ctx, Configuring(conn, settings).SQL).Close(); err != nil {
		return fmt.Errorf("cannot apply the session settings: %w", err)
	}
	return nil
}

// Configuring returns a statement that sets the encoding and the session parameters as Configure does, so that Ask can send it in
// one round trip with other statements.
func Configuring(conn *pgconn.PgConn, settings []Setting) Statement {
	calls := []string{"pg_catalog.set_config('client_encoding', '" + topology.ClientEncoding(conn.ParameterStatus("server_encoding")) + "', false)"}
	for _, s := range settings {
		calls = append(calls, "pg_catalog.set_config('"+s.Name+"', "+QuoteLiteral(s.Value)+", false)")
	}
	return Statement{SQL: "SELECT " + strings.Join(calls, ", ")}
}

// Major returns the server's major version, as reported when the session began.
func Major(conn *pgconn.PgConn) int {
	version := conn.ParameterStatus("server_version") // 15.18 (Debian ...), 19beta1
	end := strings.IndexFunc(version+".", func(r rune) bool { return r < '0' || r > '9' })
	n, err := strconv.Atoi(version[:end])
	if err != nil {
		return 0
	}
	return n
}

// Query runs one statement and returns its result as text; NULL is a nil slice.
func Query(ctx context.Context, conn *pgconn.PgConn, sql string, params ...[]byte) ([][][]byte, error) {
	res := conn.ExecParams(ctx, sql, params, nil, nil, nil).Read()
	return res.Rows, res.Err
}

// QuoteLiteral quotes a string constant; a backslash needs the E form whatever
// standard_conforming_strings says.
func QuoteLiteral(s string) string {
	q := "'" + strings.ReplaceAll(s, "'", "''") + "'"
	if strings.Contains(s, `\`) {
		return "E" + strings.ReplaceAll(q, `\`, `\\`)
	}
	return q
}

// TextArray renders strings as PostgreSQL's text form of text[].
func TextArray(values []string) []byte {
	size := len("{}")
	for _, v := range values {
		size += len(v) + len(`"",`)
	}
	b := append(make([]byte, 0, size), '{')
	for i, v := range values {
		if i > 0 {
			b = append(b, ',')
		}
		b = append(b, '"')
		for j := range len(v) {
			if v[j] == '"' || v[j] == '\\' {
				b = append(b, '\\')
			}
			b = append(b, v[j])
		}
		b = append(b, '"')
	}
	return append(b, '}')
}

// ColumnArrays renders rows as one array for each column; nil is NULL.
func ColumnArrays(rows [][][]byte) [][]byte {
	out := make([][]byte, len(rows[0]))
	for c := range out {
		parts := make([]string, len(rows))
		for i, row := range rows {
			parts[i] = "NULL"
			if row[c] != nil {
				one := TextArray([]string{string(row[c])})
				parts[i] = string(one[1 : len(one)-1])
			}
		}
		out[c] = []byte("{" + strings.Join(parts, ",") + "}")
	}
	return out
}

// Timestamp renders microseconds since 2000 as a timestamptz.
func Timestamp(micros int64) string {
	return keyset.Time(micros).Format("2006-01-02 15:04:05.999999") + "+00"
}

// OidList renders numbers for an IN list; it is never empty.
func OidList(ids []uint32) string {
	if len(ids) == 0 {
		return "NULL"
	}
	parts := make([]string, len(ids))
	for i, id := range ids {
		parts[i] = strconv.FormatUint(uint64(id), 10)
	}
	return strings.Join(parts, ", ")
}
