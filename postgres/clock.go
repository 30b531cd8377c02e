package postgres

import (
	"context"
	"time"
)

// Clock returns the current time by the server's clock, which is the source of its commit timestamps.
func (s *Server) Clock(ctx context.Context) (time.Time, error) {
	var micros int64
	if err := s.JSON(ctx, &micros, `SELECT to_json((extract(epoch FROM clock_timestamp()) * 1000000)::bigint)`); err != nil {
		return time.Time{}, err
	}
	return time.UnixMicro(micros).UTC(), nil
}
