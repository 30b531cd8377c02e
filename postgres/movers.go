package postgres

import (
	"context"
	"time"

	"healer/internal/sql/db"
	"healer/internal/sql/idle"
)

// newMovers returns the idle sessions that are kept for advancing slots. The pool is unsuitable for that: advancing a slot has no
// time limit, and discards the session's cached plans. On a node that takes writes, the next advance comes within about ten
// seconds, and costs the server less than starting a new session does.
func newMovers() *idle.Sessions {
	return &idle.Sessions{For: 15 * time.Second, Most: maxConns, Hangup: Hangup}
}

// advance runs advanceSQL without a statement timeout, like Slow, but reuses an idle session if there is one.
func (s *Server) advance(ctx context.Context, name, to string) (end string, err error) {
	conn := s.movers.Take()
	if conn == nil {
		conn, err = s.bare(ctx, forSlow)
		if err != nil {
			return "", err
		}
	}
	rows, err := db.Query(ctx, conn, advanceSQL, []byte(name), []byte(to))
	if err != nil || ctx.Err() != nil {
		Hangup(conn)
	} else {
		s.movers.Put(conn)
	}
	if err != nil {
		return "", s.wrap(ctx, err)
	}
	return string(rows[0][0]), nil
}
