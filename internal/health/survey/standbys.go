package survey

import (
	"context"
	"slices"
	"sync"

	"healer/internal/health"
	"healer/postgres"
)

const hostSQL = `SELECT jsonb_build_object('system', (SELECT system_identifier::text FROM pg_control_system()),
	'started', extract(epoch FROM pg_postmaster_start_time())::text, 'standby', pg_is_in_recovery(),
	'settings', (SELECT jsonb_object_agg(name, setting) FROM pg_settings WHERE name = ANY ($1)),
	'nodatabase', (SELECT setting !~ 'dbname|service|://[^/]*/[^?]' FROM pg_settings WHERE name = 'primary_conninfo'),
	'slots', (SELECT jsonb_agg(jsonb_build_object('name', slot_name, 'failover', ` + postgres.IsFailover + `,
		'synced', to_jsonb(s) -> 'synced', 'lost', wal_status = 'lost') ORDER BY slot_name)
		FROM pg_replication_slots s WHERE database = current_database() AND NOT temporary))`

// readHosts reads the primary, and then the other servers of the dsn; nothing if it has only one.
func readHosts(ctx context.Context, primary *postgres.Server, dsn string) ([]health.Host, error) {
	servers, err := postgres.OpenMembers(primary.Name(), dsn)
	if len(servers) == 0 {
		return nil, err
	}
	others := make([]health.Host, len(servers))
	var wg sync.WaitGroup
	for i, s := range servers {
		wg.Go(func() {
			defer s.Close()
			others[i].Address = s.Endpoint().String()
			if err := s.JSON(ctx, &others[i], hostSQL, health.HostSettings()); err != nil {
				others[i].Problem = err.Error()
			}
		})
	}
	var first health.Host
	err = primary.JSON(ctx, &first, hostSQL, health.HostSettings())
	wg.Wait()
	if err != nil {
		return nil, err
	}
	return append([]health.Host{first}, slices.DeleteFunc(others, func(h health.Host) bool { return h.Started == first.Started })...), nil
}
