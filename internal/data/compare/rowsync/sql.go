package rowsync

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/schema"
	"healer/topology"
)

// relation is a table on one node. Its methods return SQL, in which the table's alias is t.
type relation struct {
	def     *definition
	columns []string
	key     []string
	filter  string
	// hashed builds the hash expression, which is the same on all nodes. If it is nil, the rows' text is hashed.
	hashed schema.Hasher
}

// from names the table itself, without tables that inherit from it: those are compared on their
// own.
func (r *relation) from() string { return r.def.Only() + " AS t" }

// lock returns the statement for the weakest lock that prevents a rewrite of the table.
func (r *relation) lock() string {
	return "LOCK TABLE " + r.def.Only() + " IN ACCESS SHARE MODE"
}

// digest is the SHA-256 of the row's text. Columns of different types have the same digest if their
// values have the same text, as in logical replication.
func (r *relation) digest() string {
	return digestOf(schema.ColumnList(r.columns))
}

func digestOf(list string) string {
	return "pg_catalog.sha256(pg_catalog.convert_to(ROW(" + list + ")::text, pg_catalog.pg_client_encoding()))"
}

// half returns SQL that reads 8 bytes of a digest as a big-endian bigint. On PostgreSQL 18 a direct cast does this at half the
// cost.
func (r *relation) half(digest string, at int) string {
	part := fmt.Sprintf("pg_catalog.substr(%s, %d, 8)", digest, at)
	if r.def.Version >= 180000 {
		return part + "::bigint"
	}
	return "('x' || pg_catalog.encode(" + part + ", 'hex'))::bit(64)::bigint"
}

// where is a WHERE clause with these conditions and the table's own filter.
func (r *relation) where(conds ...string) string {
	if r.filter != "" {
		conds = append(conds, "("+r.filter+")")
	}
	if len(conds) == 0 {
		return ""
	}
	return " WHERE " + strings.Join(conds, " AND ")
}

// session prepares a connection for reading, with the same text formats on all nodes and a time
// limit for statements.
func session(ctx context.Context, conn *pgconn.PgConn, timeout time.Duration, more ...string) error {
	settings := append([]string{
		"search_path = ''", "datestyle = 'ISO'", "intervalstyle = 'postgres'", "extra_float_digits = 3",
		"bytea_output = 'hex'", "xmloption = 'content'", "lc_monetary = 'C'", "timezone = 'UTC'",
		"client_encoding = " + topology.ClientEncoding(conn.ParameterStatus("server_encoding")),
		"default_transaction_isolation = 'read committed'", "default_transaction_read_only = on",
		"application_name = 'healer verify'",
		// Fail rather than miss rows that a policy hides.
		"row_security = off", "jit = off",
		fmt.Sprintf("statement_timeout = %d", timeout.Milliseconds()),
		fmt.Sprintf("lock_timeout = %d", timeout.Milliseconds()),
		"idle_in_transaction_session_timeout = 0",
		// Chunks are read by page range. Outdated statistics of an empty table must not cause a full scan for each chunk.
		"enable_seqscan = off", "enable_bitmapscan = off",
		// No parallel workers, so that the number of sessions alone determines the load.
		"max_parallel_workers_per_gather = 0",
	}, more...)
	if err := conn.Exec(ctx, "SET "+strings.Join(settings, "; SET ")).Close(); err != nil {
		return fmt.Errorf("cannot apply the session settings that Healer needs for comparing rows: %w", err)
	}
	return nil
}

// chunk is a range of pages of a table or of each partition.
type chunk struct {
	first, behind int64
	// last is true for a chunk without an upper end: the table may have grown.
	last bool
}

// chunks divides a table into page ranges of about the given number of rows.
func (d *definition) chunks(rows int64) []chunk {
	perPage := 20.0
	if d.Size.Pages > 0 && d.Size.Rows > 0 {
		perPage = float64(d.Size.Rows) / float64(d.Size.Pages)
	}
	step := max(int64(float64(rows)/perPage), 1)
	var out []chunk
	for at := int64(0); at+step < d.Size.Pages; at += step {
		out = append(out, chunk{first: at, behind: at + step})
	}
	at := int64(len(out)) * step
	return append(out, chunk{first: at, last: true})
}

func (c chunk) conds() []string {
	out := []string{fmt.Sprintf("t.ctid >= '(%d,0)'", c.first)}
	if !c.last {
		out = append(out, fmt.Sprintf("t.ctid < '(%d,0)'", c.behind))
	}
	return out
}

// buckets is the number of buckets to which rows are assigned by hash. It is a power of two, so halving it joins whole buckets.
type buckets int

// of returns the SQL expression for a row's bucket, computed from its key or, without one, from the whole row. It uses the last
// bytes of the digest, because the first ones go into the checksums.
func (n buckets) of(r *relation) string {
	by := r.key
	if by == nil {
		by = r.columns
	}
	h := r.half(digestOf(schema.ColumnList(by)), 25)
	if r.hashed != nil {
		h = r.hashed.Of(by, bucketSeed)
	}
	return fmt.Sprintf("(%s & %d)", h, n-1)
}

// in returns the SQL condition that a row is in one of the buckets $1.
func (n buckets) in(r *relation) string { return n.of(r) + " = ANY ($1::bigint[])" }

// The seeds of the hashes for assigning rows to buckets and for the checksums.
const sumSeed, bucketSeed = 0, 1

// bucketsSQL returns the checksums of the buckets, for the rows of a chunk that meet the conditions.
func (r *relation) bucketsSQL(c chunk, n buckets, conds ...string) string {
	from := " FROM " + r.from() + r.where(append(c.conds(), conds...)...)
	bucket, outer, group := n.of(r), "b", " GROUP BY 1"
	if n == 1 {
		bucket, outer, group = "0", "0", "" // GROUP BY would add half the cost of the hashing
	}
	if r.hashed != nil {
		return "SELECT " + bucket + ", pg_catalog.count(*), pg_catalog.sum(" + r.hashed.Of(r.columns, sumSeed) + "), NULL" + from + group
	}
	// OFFSET makes PostgreSQL compute each digest only once.
	return "SELECT " + outer + ", pg_catalog.count(*), pg_catalog.sum(" + r.half("h", 1) + "), pg_catalog.sum(" + r.half("h", 9) + ") FROM (SELECT " +
		bucket + " AS b, " + r.digest() + " AS h" + from + " OFFSET 0) x" + group
}

// membersSQL returns digest, xmin and key of the rows in the buckets $1.
func (r *relation) membersSQL(c chunk, n buckets) string {
	conds := append(c.conds(), n.in(r))
	return "SELECT " + r.shortDigest() + ", t.xmin, " +
		schema.ColumnList(r.key) + " FROM " + r.from() + r.where(conds...)
}

// shownRow is how many characters of a row without a key are shown.
const shownRow = 160

// wholeSQL returns the rows with the digests $1, each once: digest and columns.
func (r *relation) wholeSQL(c chunk) string {
	return "SELECT DISTINCT ON (1) * FROM (SELECT " + r.shortDigest() + " AS \"healer digest\", " + schema.ColumnList(r.columns) +
		" FROM " + r.from() + r.where(append(c.conds(), r.shortDigest()+" = ANY ($1::text[])")...) + ") x"
}

// shortDigest is the first half of the digest in hexadecimal.
func (r *relation) shortDigest() string {
	return "pg_catalog.encode(pg_catalog.substr(" + r.digest() + ", 1, 16), 'hex')"
}

// copiesSQL counts the copies of each row in the buckets $1 or, if n is 0, of each row with one of the digests $1. The sum of
// the xmin values identifies the set of copies.
func (r *relation) copiesSQL(c chunk, n buckets) string {
	short := r.shortDigest()
	which := short + " = ANY ($1::text[])"
	if n > 0 {
		which = n.in(r)
	}
	return "SELECT h, pg_catalog.count(*), pg_catalog.sum(v), pg_catalog.min(s) FROM (SELECT " + short + " AS h, t.xmin::text::bigint AS v, " +
		fmt.Sprintf("pg_catalog.left(ROW(%s)::text, %d) AS s", schema.ColumnList(r.columns), shownRow) +
		" FROM " + r.from() + r.where(append(c.conds(), which)...) + ") x GROUP BY h"
}
