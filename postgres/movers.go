package postgres

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// moverIdle is how long a session that has advanced a slot is kept for reuse. On a node that takes writes, the next advance comes
// within about ten seconds, and costs the server less than starting a new session does.
const moverIdle = 15 * time.Second

// movers holds the idle sessions that are kept for advancing slots. The pool is unsuitable for that: advancing a slot has no time
// limit, and discards the session's cached plans.
type movers struct {
	mu     sync.Mutex
	idle   map[*pgx.Conn]*time.Timer
	closed bool
}

// advance runs advanceSQL without a statement timeout, like Slow, but reuses an idle session if there is one.
func (s *Server) advance(ctx context.Context, name, to string) (end string, err error) {
	conn := s.movers.take()
	if conn == nil {
		conn, err = s.open(ctx, forSlow)
		if err != nil {
			return "", err
		}
	}
	err = conn.QueryRow(ctx, advanceSQL, name, to).Scan(&end)
	if err != nil || ctx.Err() != nil || !s.movers.keep(conn) {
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

// remove takes the wanted session out of the idle set, or any session if wanted is nil. It returns nil if none matches.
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

// keep adds a session to the idle set for moverIdle. It returns false if the Server has been closed.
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
