package engine

import (
	"context"
	"strings"
	"time"

	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// MarkProven records on a node that the current run of its server has lost no transactions. It replaces an older record.
func (e *Engine) MarkProven(ctx context.Context, node string, id topology.Identity) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	name := mark.Proven(s.Database(), node, id)
	return setMarks(ctx, s, mark.ProvensOf(s.Database()), name)
}

// proven returns the server identity that MarkProven has recorded on the node; zero if there is none.
func proven(database, node string, marks []string) topology.Identity {
	for _, name := range marks {
		if of, id, ok := mark.ParseProven(database, name); ok && of == node {
			return id
		}
	}
	return topology.Identity{}
}

// The two pg_last_* functions in replayedSQL keep their values from the end of PostgreSQL's recovery until the server stops.
const replayedSQL = `SELECT to_jsonb(CASE WHEN pg_last_wal_replay_lsn() <= $1::pg_lsn
	THEN greatest((extract(epoch FROM pg_last_xact_replay_timestamp()) * 1000000)::bigint, ` + startedAtSQL + `) ELSE 0 END)`

// ForkedAt returns a time between the node's last commit before it switched timelines at the LSN fork, and its first commit
// after that. It returns zero if the server has been restarted since.
func (e *Engine) ForkedAt(ctx context.Context, node string, fork topology.LSN) (time.Time, error) {
	return withServer(e, node, func(s *postgres.Server) (time.Time, error) {
		var micros int64
		err := s.JSON(ctx, &micros, replayedSQL, fork.String())
		return fromMicros(micros), err
	})
}

// HasRow reports whether the node has a row with the given values (nil means NULL), and whether that row was written by
// transaction xid or an older one.
func (e *Engine) HasRow(ctx context.Context, node string, table topology.TableName, key map[string]*string, xid uint64) (has, old bool, err error) {
	s, err := e.server(node)
	if err != nil {
		return false, false, err
	}
	where := []string{"true"}
	for column, value := range key {
		if value == nil {
			where = append(where, postgres.Ident(column)+" IS NULL")
		} else {
			where = append(where, postgres.Ident(column)+" = "+postgres.Literal(*value))
		}
	}
	var got struct{ Has, Old bool }
	err = s.JSON(ctx, &got, `SELECT jsonb_build_object('has', count(*) > 0, 'old', bool_or(age(xmin) >= age(($1::bigint % 4294967296)::text::xid)))
		FROM `+schema.QuoteTable(table)+" WHERE "+strings.Join(where, " AND "), xid)
	return got.Has, got.Old, err
}
