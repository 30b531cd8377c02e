package engine

import (
	"context"

	"healer/internal/codes"
	"healer/postgres"
	"healer/topology"
)

// pooled caches whether a connection pooler was detected, and for which start of the server.
type pooled struct {
	startedAt int64
	yes       bool
}

// pooler reports whether there is a connection pooler between Healer and a node's server.
// It checks that once after each start of the server.
func (e *Engine) pooler(ctx context.Context, s *postgres.Server, startedAt int64) (bool, error) {
	e.mu.Lock()
	was, asked := e.pooled[s.Name()]
	e.mu.Unlock()
	if asked && was.startedAt == startedAt {
		return was.yes, nil
	}
	yes, err := s.Pooled(ctx)
	if err != nil {
		return false, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.pooled[s.Name()] = pooled{startedAt, yes}
	return yes, nil
}

func poolerFinding(s *postgres.Server) topology.Finding {
	return codes.New("pooler").Unready(true).
		Findingf("a connection pooler answers at %s instead of the server: it hides server failures, "+
			"and supports neither replication connections nor session-level locks", s.Endpoint().String())
}
