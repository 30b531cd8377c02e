package postgres

import (
	"context"
	"strconv"

	"healer/postgres/conninfo"
	"healer/postgres/session"
	"healer/topology"
)

// StandbySlotPrefix begins the name of the temporary slot that an agent holds on a standby.
const StandbySlotPrefix = "healer_standby_"

// OpenMembers returns a Server for each host of a multi-host DSN, whether it is a primary or a standby. For a DSN with a single
// host it returns nil.
func OpenMembers(name, dsn string) (members []*Server, _ error) {
	p, err := conninfo.Parse(dsn)
	if err == nil {
		p, err = session.Resolve(p)
	}
	if err != nil {
		return nil, err
	}
	hosts, err := p.Hosts()
	if len(hosts) < 2 {
		return nil, err
	}
	for _, h := range hosts {
		one := p.With("host", h.Name).With("hostaddr", h.Addr).With("port", strconv.Itoa(int(h.Port))).With("target_session_attrs", "any")
		s, err := Open(name, one.String())
		if err != nil {
			for _, m := range members {
				m.Close()
			}
			return nil, err
		}
		members = append(members, s)
	}
	return members, nil
}

// FailoverLimit is an expression for the LSN up to which a failover slot can be advanced or decoded now. Beyond that LSN the
// server waits indefinitely for the standbys in synchronized_standby_slots. It is NULL if that setting names no slot.
const FailoverLimit = `(SELECT min(coalesce(p.restart_lsn, '0/1'))
	FROM regexp_matches(lower(current_setting('synchronized_standby_slots', true)), '[a-z0-9_]+', 'g') named
	LEFT JOIN pg_replication_slots p ON p.slot_name = named[1] AND p.slot_type = 'physical' AND p.wal_status <> 'lost')`

// IsFailover is an expression for whether the slot s is a failover slot; NULL before PostgreSQL 17.
const IsFailover = `(to_jsonb(s) ->> 'failover')::boolean`

// SetFailover turns a logical slot into a failover slot, which standbys synchronize (PostgreSQL 17 and later). The slot keeps its
// LSNs, and copies of it are ordinary slots. The server waits while a session is using the slot.
func (s *Server) SetFailover(ctx context.Context, slot string) error {
	conn, err := s.Replication(ctx)
	if err != nil {
		return err
	}
	defer Hangup(conn)
	_, err = conn.Exec(ctx, "ALTER_REPLICATION_SLOT "+Ident(slot)+" (FAILOVER true)").ReadAll()
	return s.wrap(ctx, err)
}

// standbysSQL selects the server's flush LSN and the lowest LSN that its standbys have flushed. A standby is recognised by its
// physical slot, even while it is disconnected, or by a walsender that is not connected to a database.
const standbysSQL = `SELECT jsonb_build_object('end', pg_current_wal_flush_lsn(), 'flushed', coalesce(least(
	(SELECT min(restart_lsn) FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary AND wal_status <> 'lost'),
	(SELECT min(r.flush_lsn) FROM pg_stat_replication r JOIN pg_stat_activity a USING (pid) WHERE a.datid IS NULL)), '0/0'))`

// Standbys reads how much of the server's WAL its physical standbys have flushed.
func (s *Server) Standbys(ctx context.Context) (topology.Standbys, error) {
	var got topology.Standbys
	err := s.JSON(ctx, &got, standbysSQL)
	return got, err
}

// Peek runs a query that decodes the slot $1, and scans its only value. The query gets a temporary copy of the slot, so it
// neither prevents the original from being advanced nor waits for standbys.
func (s *Server) Peek(ctx context.Context, into any, sql, slot string, args ...any) error {
	conn, err := s.source.Open(ctx, alone(nil))
	if err != nil {
		return s.wrap(ctx, err)
	}
	defer Hangup(conn.PgConn())
	var copied string
	err = conn.QueryRow(ctx, `SELECT slot_name FROM pg_copy_logical_replication_slot($1, 'healer_scan_' || pg_backend_pid() || '_s', true)`, slot).Scan(&copied)
	if err == nil {
		err = conn.QueryRow(ctx, sql, append([]any{copied}, args...)...).Scan(into) // an error drops the copy
	}
	if err == nil {
		_, err = conn.Exec(ctx, "SELECT pg_drop_replication_slot($1)", copied)
	}
	return s.wrap(ctx, err)
}
