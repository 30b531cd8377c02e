package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// Long series of inserted rows are written by COPY, which costs the target two thirds of what a generated DO block (program.go)
// does. A call is then one query string with many statements, followed immediately by the data of all its COPYs, which the server
// reads in order. An error aborts the query string, just as it aborts a DO block, and the server ignores the remaining data; see
// "COPY Operations" in the "Message Flow" chapter of PostgreSQL's manual.

const (
	// copyFrom is the number of rows from which a COPY is worthwhile.
	copyFrom = 64
	// A series of up to copyMany rows is split into COPYs of copyRows rows. The server allocates a tuple slot for each of the
	// first thousand rows, and each allocation gets slower as their number grows: one COPY of a thousand rows takes twice as long
	// as five of two hundred.
	copyRows = 200
	copyMany = 5000
	// copyBuffer is the maximum size of one CopyData message.
	copyBuffer = 64 << 10
)

// copied is one COPY in a batch. Its data is batch.copies[from:to].
type copied struct {
	shape    *shape
	from, to int
}

// copies reports whether everything collected for the transaction so far can be written by COPY.
func (t *runs) copies() bool {
	for i := range t.runs {
		if r := &t.runs[i]; !r.shape.copies || r.count < copyFrom {
			return false
		}
	}
	return len(t.runs) > 0
}

// copyRuns turns what was collected of the transaction into COPYs.
func (b *batch) copyRuns() {
	for i := range b.tx.runs {
		r := &b.tx.runs[i]
		most := r.count
		if most <= copyMany {
			most = copyRows
		}
		for rest := r.values; len(rest) > 0; {
			from := len(b.copies)
			b.copies, rest = appendCopy(b.copies, rest, len(r.shape.params), most)
			b.copied = append(b.copied, copied{shape: r.shape, from: from, to: len(b.copies)})
		}
	}
	b.tx.reset()
}

// appendCopy converts array elements into at most the given number of rows in COPY's text format, and returns
// the remaining elements.
func appendCopy(out, elements []byte, width, most int) (all, rest []byte) {
	for column := 1; len(elements) > 0 && most > 0; column++ {
		if elements[0] == '"' {
			out, elements = appendCopyValue(out, elements[1:])
		} else { // NULL
			out, elements = append(out, `\N`...), elements[len("NULL"):]
		}
		if column < width {
			out = append(out, '\t')
		} else {
			out, column = append(out, '\n'), 0
			most--
		}
		if len(elements) > 0 {
			elements = elements[1:] // the comma
		}
	}
	return out, elements
}

// appendCopyValue converts an element up to its closing quote.
func appendCopyValue(out, text []byte) (row, rest []byte) {
	for i := 0; ; i++ {
		c := text[i]
		if c >= ' ' && c != '"' && c != '\\' {
			continue
		}
		out = append(out, text[:i]...)
		switch c {
		case '"':
			return out, text[i+1:]
		case '\\': // an array escape; a backslash in the value itself is doubled in COPY
			i++
			if text[i] == '\\' {
				out = append(out, '\\')
			}
			out = append(out, text[i])
		case '\n':
			out = append(out, `\n`...)
		case '\r':
			out = append(out, `\r`...)
		case '\t':
			out = append(out, `\t`...)
		default:
			out = append(out, c)
		}
		text, i = text[i+1:], -1
	}
}

// copySQL renders the COPY for one set of written columns.
func (s *shape) copySQL() string {
	names := make([]string, len(s.params))
	for i, p := range s.params {
		names[i] = schema.QuoteIdent(s.b.Columns[p.At].Name)
	}
	return "COPY " + s.b.Tab.SQL() + " (" + strings.Join(names, ", ") + ") FROM STDIN"
}

// copySQL renders the query string of a batch.
func (b *batch) copySQL(part, begin bool) string {
	sql := &strings.Builder{}
	all := func(list []copied) {
		for _, c := range list {
			sql.WriteString(c.shape.copySQL() + ";\n")
		}
	}
	if part {
		if begin {
			sql.WriteString("BEGIN;\n")
		}
		sql.WriteString("SAVEPOINT healer;\n")
		all(b.copied)
		sql.WriteString("RELEASE healer")
		return sql.String()
	}
	first := 0
	for _, t := range b.commits {
		sql.WriteString("BEGIN;\n")
		all(b.copied[first:t.copied])
		fmt.Fprintf(sql, "SELECT pg_catalog.pg_replication_origin_xact_setup('%s', '%s');\nCOMMIT;\n", t.lsn, db.Timestamp(t.at))
		first = t.copied
	}
	return sql.String()
}

// runCopies executes a call by COPY. Until it returns, nothing else may use the
// connection.
func (c *Calls) runCopies(ctx context.Context, f *call, begin bool) error {
	err := c.sendCopies(ctx, f.b, f.b.copySQL(f.part, begin))
	if err == nil {
		err = c.answered(ctx)
	}
	var pg *pgconn.PgError
	switch {
	case err == nil || f.part:
	case errors.As(err, &pg):
		// The transaction that failed is still open.
		err = errors.Join(err, c.s.conn.Exec(ctx, "ROLLBACK").Close())
	}
	return err
}

// sendCopies sends the query and all data without reading results. That cannot deadlock, because until it has read all data the
// server sends only a short message for each statement.
func (c *Calls) sendCopies(ctx context.Context, b *batch, sql string) error {
	conn := c.s.conn
	stop := context.AfterFunc(ctx, func() { _ = conn.Conn().SetWriteDeadline(time.Now()) })
	defer stop()
	front := conn.Frontend()
	front.SendQuery(&pgproto3.Query{String: sql})
	for _, part := range b.copied {
		for rows := range slices.Chunk(b.copies[part.from:part.to], copyBuffer) {
			front.Send(&pgproto3.CopyData{Data: rows})
		}
		front.Send(&pgproto3.CopyDone{})
	}
	if err := front.Flush(); err != nil {
		return errors.Join(context.Cause(ctx), err, conn.Close(context.WithoutCancel(ctx)))
	}
	return nil
}

// answered reads the server's messages up to the end of the query.
func (c *Calls) answered(ctx context.Context) error {
	var failed error
	for {
		msg, err := c.s.conn.ReceiveMessage(ctx)
		if err != nil {
			return errors.Join(failed, err, c.s.conn.Close(context.WithoutCancel(ctx)))
		}
		switch msg := msg.(type) {
		case *pgproto3.ErrorResponse:
			failed = pgconn.ErrorResponseToPgError(msg)
		case *pgproto3.ReadyForQuery:
			return failed
		}
	}
}
