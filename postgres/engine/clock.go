package engine

import (
	"context"
	"encoding/json"
	"time"

	"healer/postgres"
)

// fromMicros converts a query result in microseconds since 1970 to a time. 0 becomes the zero time.
func fromMicros(micros int64) time.Time {
	if micros == 0 {
		return time.Time{}
	}
	return time.UnixMicro(micros).UTC()
}

// Clock returns the time on the node's server, from which it takes its commit timestamps.
func (e *Engine) Clock(ctx context.Context, node string) (time.Time, error) {
	return withServer(e, node, func(s *postgres.Server) (time.Time, error) { return s.Clock(ctx) })
}

// slow runs a query that may take long, and decodes its JSON.
func (e *Engine) slow(ctx context.Context, node string, into any, sql string, args ...any) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	return slow(ctx, s, into, sql, args...)
}

func slow(ctx context.Context, s *postgres.Server, into any, sql string, args ...any) error {
	var raw []byte
	if err := s.Slow(ctx, sql, args, &raw); err != nil {
		return err
	}
	return json.Unmarshal(raw, into)
}
