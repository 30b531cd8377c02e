package postgres

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/idle"
)

// kind is a kind of connection outside the pool.
type kind int

const (
	forSession kind = iota
	forReplication
	forSlow
	kinds
)

// ahead returns how many spare connections of each kind are kept: as many as one step of a recovery uses at the same time.
func ahead() [kinds]int { return [kinds]int{forSession: 2, forReplication: 1, forSlow: 1} }

// spare is a connection that is opened before somebody needs it.
type spare struct {
	// conn is set when done is closed, unless the attempt has failed.
	conn *pgx.Conn
	done chan struct{}
}

// spares are the connections that KeepReady keeps, oldest first.
type spares struct {
	mu sync.Mutex
	// users counts the calls of KeepReady that are still in effect. While there are any, start begins to open another spare.
	users int
	start func(kind) *spare
	stop  context.CancelFunc
	of    [kinds][]*spare
}

// readyFor limits how long KeepReady lasts. For longer work the time to connect hardly matters, and the work may even be waiting
// because the spares have taken the server's last free connections.
const readyFor = 20 * time.Second

// KeepReady opens spare connections in advance for Session, Replication and Slow, because opening one takes up to seven round
// trips. It does so only for those of the named servers that are Far. Each spare is used only once. Spares are kept until end is
// called, and for at most twenty seconds.
func KeepReady(ctx context.Context, servers map[string]*Server, names []string) (end func()) {
	var kept []*spares
	for _, name := range names {
		if s := servers[name]; s != nil && s.Far() {
			s.keepReady(ctx)
			kept = append(kept, s.spares)
		}
	}
	leave := sync.OnceFunc(func() {
		for _, r := range kept {
			r.leave()
		}
	})
	limit := time.AfterFunc(readyFor, leave)
	return func() {
		limit.Stop()
		leave()
	}
}

func (s *Server) keepReady(ctx context.Context) {
	r := s.spares
	r.mu.Lock()
	defer r.mu.Unlock()
	r.users++
	if r.users == 1 {
		ctx, r.stop = context.WithCancel(context.WithoutCancel(ctx))
		r.start = func(k kind) *spare { return s.startSpare(ctx, k) }
		for k, n := range ahead() {
			for range n {
				r.of[k] = append(r.of[k], r.start(kind(k)))
			}
		}
	}
}

func (s *Server) startSpare(ctx context.Context, k kind) *spare {
	next := &spare{done: make(chan struct{})}
	go func() {
		defer close(next.done)
		next.conn, _ = s.source.Open(ctx, k.options()) // on failure, Server.open connects again and reports the error
	}()
	return next
}

// leave ends one call of KeepReady, and closes the spares if it was the last.
func (r *spares) leave() {
	r.mu.Lock()
	r.users--
	if r.users > 0 {
		r.mu.Unlock()
		return
	}
	r.stop()
	left := r.of
	r.of = [kinds][]*spare{}
	r.mu.Unlock()
	for _, some := range left {
		for _, unused := range some {
			unused.discard()
		}
	}
}

// take returns the oldest spare, and may start another in its place; nil if none are kept.
func (r *spares) take(k kind) *spare {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.of[k]) == 0 {
		return nil
	}
	oldest := r.of[k][0]
	r.of[k] = r.of[k][1:]
	if k != forReplication { // a server has few walsenders
		r.of[k] = append(r.of[k], r.start(k))
	}
	return oldest
}

func (p *spare) discard() {
	<-p.done
	if p.conn != nil {
		Hangup(p.conn.PgConn())
	}
}

// open returns a connection of that kind: a spare that is still alive, or else a new one.
func (s *Server) open(ctx context.Context, k kind) (*pgx.Conn, error) {
	if ready := s.spares.take(k); ready != nil {
		select {
		case <-ready.done:
			if ready.conn != nil && idle.Quiet(ready.conn.PgConn().Conn()) {
				return ready.conn, nil
			}
			ready.discard()
		case <-ctx.Done():
			go ready.discard()
		}
	}
	conn, err := s.source.Open(ctx, k.options())
	return conn, s.wrap(ctx, err)
}

// bare is like open, but returns the low-level connection, for callers that use the wire protocol directly.
func (s *Server) bare(ctx context.Context, k kind) (*pgconn.PgConn, error) {
	conn, err := s.open(ctx, k)
	if err != nil {
		return nil, err
	}
	return conn.PgConn(), nil
}
