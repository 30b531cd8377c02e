package db

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgx/v5/pgconn"
)

// Statement is SQL with its parameters as text.
type Statement struct {
	SQL    string
	Params [][]byte
}

// Rows is a result as text; NULL is a nil slice.
type Rows = [][][]byte

// Answer is the result of a statement, or why there is none.
type Answer struct {
	Rows Rows
	Err  error
}

// Ask runs statements as Query would run them one by one, but in a single round trip. Outside a transaction
// each is one of its own: it runs even if another has failed, and none holds a lock while the next waits for
// one, which could deadlock with a migration.
func Ask(ctx context.Context, conn *pgconn.PgConn, statements ...Statement) []Answer {
	return ask(ctx, conn, statements, func(pipe *pgconn.Pipeline, s Statement) { pipe.SendQueryParams(s.SQL, s.Params, nil, nil, nil) })
}

func ask(ctx context.Context, conn *pgconn.PgConn, statements []Statement, send func(*pgconn.Pipeline, Statement)) []Answer {
	out := make([]Answer, len(statements))
	if len(statements) == 0 {
		return out
	}
	pipe := conn.StartPipeline(ctx)
	for _, s := range statements {
		send(pipe, s)
		pipe.SendPipelineSync()
	}
	broken := pipe.Flush()
	for i := range out {
		if broken == nil {
			out[i], broken = answer(pipe)
		}
		out[i].Err = cmp.Or(out[i].Err, broken)
	}
	_ = pipe.Close() // its errors are in the answers
	return out
}

// answer reads up to the end of a statement. broken is an error after which nothing more can be read.
func answer(pipe *pgconn.Pipeline) (a Answer, broken error) {
	for {
		got, err := pipe.GetResults()
		if reader, ok := got.(*pgconn.ResultReader); ok {
			res := reader.Read()
			a.Rows, err = res.Rows, res.Err
		} else if _, synced := got.(*pgconn.PipelineSync); synced {
			return a, nil
		} else if got == nil && err == nil {
			return a, cmp.Or(a.Err, errors.New("PostgreSQL's answer to one of Healer's queries is missing: if the dsn leads through a pooler or proxy, connect directly; otherwise report a bug"))
		}
		a.Err = cmp.Or(a.Err, err)
		if _, refused := errors.AsType[*pgconn.PgError](err); err != nil && !refused {
			return a, a.Err
		}
	}
}

// AskAll runs statements in one round trip, as Ask does. It returns the rows of each, or the first error if any has failed.
func AskAll(ctx context.Context, conn *pgconn.PgConn, statements ...Statement) ([]Rows, error) {
	out := make([]Rows, len(statements))
	for i, a := range Ask(ctx, conn, statements...) {
		if a.Err != nil {
			return nil, a.Err
		}
		out[i] = a.Rows
	}
	return out, nil
}
