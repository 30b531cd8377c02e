// Package idle keeps sessions for reuse. A new server process spends more time on filling its caches and on planning
// than a short statement takes.
package idle

import (
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// Sessions has idle sessions of one server. It is safe for concurrent use.
type Sessions struct {
	// For is how long a session is kept, and Most how many are.
	For  time.Duration
	Most int
	// Hangup closes a session.
	Hangup func(*pgconn.PgConn)

	mu     sync.Mutex
	kept   map[*pgconn.PgConn]*time.Timer
	closed bool
}

// Take returns a session that is still alive; nil if there is none.
func (s *Sessions) Take() *pgconn.PgConn {
	for {
		conn := s.remove(nil)
		if conn == nil || Quiet(conn.Conn()) {
			return conn
		}
		s.Hangup(conn)
	}
}

// Put keeps a session, or closes it if there is no room.
func (s *Sessions) Put(conn *pgconn.PgConn) {
	if !s.keep(conn) {
		s.Hangup(conn)
	}
}

// Close closes the idle sessions, and any that are put later.
func (s *Sessions) Close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	for conn := s.remove(nil); conn != nil; conn = s.remove(nil) {
		s.Hangup(conn)
	}
}

func (s *Sessions) keep(conn *pgconn.PgConn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || len(s.kept) >= s.Most {
		return false
	}
	if s.kept == nil {
		s.kept = map[*pgconn.PgConn]*time.Timer{}
	}
	s.kept[conn] = time.AfterFunc(s.For, func() {
		if s.remove(conn) != nil {
			s.Hangup(conn)
		}
	})
	return true
}

// remove takes out the wanted session, or any if wanted is nil. It returns nil if none matches.
func (s *Sessions) remove(wanted *pgconn.PgConn) *pgconn.PgConn {
	s.mu.Lock()
	defer s.mu.Unlock()
	for conn, expiry := range s.kept {
		if wanted == nil || conn == wanted {
			expiry.Stop()
			delete(s.kept, conn)
			return conn
		}
	}
	return nil
}
