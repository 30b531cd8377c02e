package postgres

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Query is a statement for Server.Batch.
type Query struct {
	SQL  string
	Args []any
	// Into receives the single JSON value that the statement selects. If it is nil, the result is ignored.
	Into any
}

// Batch runs statements in order, in a single round trip, and stops at the first error. Unless they include their own BEGIN and
// COMMIT, they form one READ COMMITTED transaction, so each gets its own snapshot. A statement with Into that returns no row
// fails with pgx.ErrNoRows.
//
// Statements with Into are prepared and kept in the session, because planning a query that reads many catalogs takes several
// times as long as executing it.
func (s *Server) Batch(ctx context.Context, queries ...Query) error {
	var answers [][]byte
	err := s.use(ctx, func(c *pgx.Conn) (err error) {
		answers, err = s.send(ctx, c, queries)
		return err
	})
	if err != nil {
		return err
	}
	if err := decode(queries, answers); err != nil {
		return fmt.Errorf("%s: %w", s.name, err)
	}
	return nil
}

// Read is like Server.Batch, but runs the queries in an open transaction.
func Read(ctx context.Context, tx Tx, queries ...Query) error {
	answers, err := pipeline(ctx, tx.Conn(), queries, nil)
	if err != nil {
		return err
	}
	return decode(queries, answers)
}

// decode unmarshals each answer into the Into of its query.
func decode(queries []Query, answers [][]byte) error {
	for i, q := range queries {
		if q.Into == nil {
			continue
		}
		if err := json.Unmarshal(answers[i], q.Into); err != nil {
			return fmt.Errorf("internal error: cannot parse the JSON result of one of Healer's own queries (please report this as a bug): %w", err)
		}
	}
	return nil
}

// The SQLSTATEs for a prepared statement that does not exist in the session, and for one that already exists.
const (
	unknownStatement = "26000"
	knownStatement   = "42P05"
)

// send runs the queries on a connection that has no open transaction, and returns the first value of each result.
func (s *Server) send(ctx context.Context, c *pgx.Conn, queries []Query) (answers [][]byte, err error) {
	defer func(began time.Time) {
		if err == nil {
			s.distance.note(time.Since(began))
		}
	}(time.Now())
	if !s.unprepared.Load() {
		answers, err = pipeline(ctx, c, queries, preparedOn(c))
		if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || pg.Code != unknownStatement && pg.Code != knownStatement {
			return answers, err
		}
		// A connection pooler is giving each transaction a different server session, so stop using prepared statements.
		s.unprepared.Store(true)
	}
	return pipeline(ctx, c, queries, nil)
}

// maxPrepared limits the number of prepared statements per session. A few queries have values in their text, so the number would
// otherwise grow without bound.
const maxPrepared = 256

// prepared maps the text of each of a session's prepared statements to its name. The driver's own cache is not used, because it
// takes an extra round trip for each new statement, and most statements of a recovery are new.
type prepared struct {
	names map[string]string
	// given counts the names that have been assigned, including those of statements that the server refused to prepare.
	given int
	// prefix is unique to the connection. Behind a pooler, connections share server sessions, so their statement names must not
	// collide.
	prefix string
}

func preparedOn(c *pgx.Conn) *prepared {
	const key = "healer.prepared"
	data := c.PgConn().CustomData()
	p, ok := data[key].(*prepared)
	if !ok {
		p = &prepared{names: map[string]string{}, prefix: "healer_" + rand.Text() + "_"}
		data[key] = p
	}
	return p
}

// name returns the name of the query's prepared statement, and whether the statement has yet to be prepared. The name is empty if
// the query is to run unprepared.
func (p *prepared) name(q Query) (name string, isNew bool) {
	if p == nil || q.Into == nil {
		return "", false
	}
	if name, ok := p.names[q.SQL]; ok || len(p.names) >= maxPrepared {
		return name, false
	}
	p.given++
	return p.prefix + strconv.Itoa(p.given), true
}

// pipeline sends all queries before it reads the first answer. If kept is nil, no statement is prepared.
func pipeline(ctx context.Context, c *pgx.Conn, queries []Query, kept *prepared) (answers [][]byte, err error) {
	params := make([]pgx.ExtendedQueryBuilder, len(queries))
	for i, q := range queries {
		if err := params[i].Build(c.TypeMap(), nil, q.Args); err != nil {
			return nil, err
		}
	}
	pipe := c.PgConn().StartPipeline(ctx)
	fresh := make([]string, len(queries))
	for i, q := range queries {
		name, isNew := kept.name(q)
		if isNew {
			fresh[i] = name
			pipe.SendPrepare(name, q.SQL, nil)
		}
		if name == "" {
			pipe.SendQueryParams(q.SQL, params[i].ParamValues, nil, nil, nil)
		} else {
			pipe.SendQueryPrepared(name, params[i].ParamValues, nil, nil)
		}
	}
	answers = make([][]byte, len(queries))
	err = pipe.Sync()
	for i := 0; err == nil && i < len(queries); i++ {
		if fresh[i] != "" {
			_, err = pipe.GetResults()
			if err != nil {
				break
			}
			kept.names[queries[i].SQL] = fresh[i]
		}
		answers[i], err = firstValue(pipe, queries[i])
	}
	if closed := pipe.Close(); err == nil {
		err = closed
	}
	return answers, err
}

// firstValue reads the answer to one query.
func firstValue(pipe *pgconn.Pipeline, q Query) ([]byte, error) {
	got, err := pipe.GetResults()
	if err != nil {
		return nil, err
	}
	reader, ok := got.(*pgconn.ResultReader)
	if !ok {
		return nil, errors.New("internal error: the server returned no result for one of Healer's own queries (please report this as a bug)")
	}
	switch res := reader.Read(); {
	case res.Err != nil || q.Into == nil:
		return nil, res.Err
	case len(res.Rows) == 0:
		return nil, pgx.ErrNoRows
	default:
		return res.Rows[0][0], nil
	}
}
