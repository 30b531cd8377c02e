package access

import (
	"context"
	"slices"
	"time"

	"healer/postgres"
)

// A recorded schema change waits for its lock in turns of 250 ms, so one look may fall between two turns.
const blockerLooks, blockerPause = 4, 150 * time.Millisecond

// endBlockersSQL signals the clients for whose locks an apply worker or one of Healer's sessions waits.
const endBlockersSQL = `SELECT coalesce(jsonb_agg(pid), '[]') FROM (` + clientsSQL + ` AND ` + mayEnd + ` AND pid IN (
	SELECT unnest(pg_blocking_pids(pid)) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()
		AND (pid IN (SELECT pid FROM pg_stat_subscription) OR ` + ofHealer + `)) OFFSET 0) blockers WHERE pg_terminate_backend(pid)`

// endsReadersSQL selects whether Healer's role needs and has the function that ends a superuser's reading sessions.
const endsReadersSQL = `SELECT to_jsonb(NOT current_setting('is_superuser')::boolean
	AND EXISTS (` + callableSQL + ` AND proname = 'end_readers'))`

// EndBlockers terminates the clients' sessions whose locks keep a server from applying changes, as a hot standby does.
func EndBlockers(ctx context.Context, s Querier) (pids []int, err error) {
	var endsReaders bool
	if err := s.JSON(ctx, &endsReaders, endsReadersSQL); err != nil {
		return nil, err
	}
	sql := endBlockersSQL
	if endsReaders {
		sql = "SELECT (" + sql + ") || healer_ddl.end_readers()"
	}
	for range blockerLooks {
		if err := s.JSON(ctx, &pids, sql); err != nil || len(pids) > 0 {
			slices.Sort(pids)
			return slices.Compact(pids), err
		}
		if err := postgres.Pause(ctx, blockerPause); err != nil {
			return nil, err
		}
	}
	return nil, nil
}
