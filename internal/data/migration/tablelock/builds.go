package tablelock

import (
	"context"
	"time"

	"healer/postgres"
	"healer/topology"
)

// build is a CREATE UNIQUE INDEX CONCURRENTLY. Its first transaction takes the lock, and its last one has the record.
type build struct {
	PID   int
	Began string
}

const buildingSQL = `SELECT to_jsonb(EXISTS (SELECT FROM pg_stat_get_activity($1) WHERE state = 'active' AND query_start = $2))`

// awaitBuilt keeps the gates closed until the statement has ended, and returns an LSN after its record, if it has one.
func (m *migration) awaitBuilt(ctx context.Context) (end topology.LSN, _ error) {
	for began, building := time.Now(), true; building; {
		if err := postgres.Pause(ctx, min(time.Since(began)/10, time.Second)); err != nil {
			return 0, err
		}
		if err := m.steer(ctx); err != nil {
			return 0, err
		}
		if err := m.origin.ask(ctx, &building, buildingSQL, m.build.PID, m.build.Began); err != nil {
			return 0, err
		}
	}
	err := m.origin.ask(ctx, &end, drainSQL)
	return end, err
}
