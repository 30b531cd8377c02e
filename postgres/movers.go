package postgres

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// moverIdle is how long a session that has moved a slot is kept for the next move. On a node that is written that comes
// within some ten seconds, and takes the server less time than a new session does.
const moverIdle = 15 * time.Second

// movers are the sessions that wait for another move. The pool cannot serve: a move has no time limit, and discards
// the plans of its session.
type movers struct {
	mu     sync.Mutex
	idle   map[*pgx.Conn]*time.Timer
	closed bool
}

// advance runs advanceSQL as Slow would.
func (s *Server) advance(ctx context.Context, name, to string) (end string, err error) {
	conn := s.movers.take()
	if conn == nil {
		if conn, err = s.open(ctx, forSlow); err != nil {
			return "", err
		}
	}
	if err = conn.QueryRow(ctx, advanceSQL, name, to).Scan(&end); err != nil || ctx.Err() != nil || !s.movers.keep(conn) {
		Hangup(conn.PgConn())
	}
	return end, s.wrap(ctx, err)
}

// take returns a session that is still alive; nil if there is none.
func (m *movers) take() *pgx.Conn {
	for {
		conn := m.remove(nil)
		if conn == nil || quiet(conn.PgConn().Conn()) {
			return conn
		}
		Hangup(conn.PgConn())
	}
}

// remove takes out that session, or any if it is nil. It returns nil if there is no such one.
func (m *movers) remove(wanted *pgx.Conn) *pgx.Conn {
	m.mu.Lock()
	defer m.mu.Unlock()
	for conn, expiry := range m.idle {
		if wanted == nil || conn == wanted {
			expiry.Stop()
			delete(m.idle, conn)
			return conn
		}
	}
	return nil
}

// keep returns false if the Server was closed.
func (m *movers) keep(conn *pgx.Conn) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return false
	}
	m.idle[conn] = time.AfterFunc(moverIdle, func() {
		if m.remove(conn) != nil {
			Hangup(conn.PgConn())
		}
	})
	return true
}

func (m *movers) close() {
	m.mu.Lock()
	m.closed = true
	m.mu.Unlock()
	for conn := m.remove(nil); conn != nil; conn = m.remove(nil) {
		Hangup(conn.PgConn())
	}
}
