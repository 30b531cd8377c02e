package postgres

import (
	"context"
	"errors"
	"time"

	"healer/internal/codes"
	"healer/topology"
)

// pollEvery is the polling interval for conditions that an SQL statement cannot wait for.
const pollEvery = 20 * time.Millisecond

// Slots returns the logical slots of the server's database, sorted by name. It leaves the fields Kind, To and Origin empty,
// because they depend on the rest of the mesh.
func (s *Server) Slots(ctx context.Context) ([]topology.Slot, error) {
	var slots []topology.Slot
	err := s.JSON(ctx, &slots, "SELECT "+SlotsJSON)
	return slots, err
}

// SlotsJSON is the expression that Slots reads, for use in a larger query.
const SlotsJSON = `coalesce((
	SELECT jsonb_agg(jsonb_build_object(
		'name', slot_name, 'plugin', plugin, 'active', active AND NOT temporary,
		'confirmed', coalesce(confirmed_flush_lsn, '0/0'), 'restart', coalesce(restart_lsn, '0/0'),
		'wal_status', coalesce(wal_status, ''),
		'retained_bytes', coalesce(pg_wal_lsn_diff(
			CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END,
			restart_lsn)::bigint, 0)
	) ORDER BY slot_name)
	FROM pg_replication_slots
	WHERE slot_type = 'logical' AND database = current_database() AND ` + Kept + `
), '[]')`

// Slot returns the logical slot with the given name; false if there is none.
func (s *Server) Slot(ctx context.Context, name string) (topology.Slot, bool, error) {
	slots, err := s.Slots(ctx)
	for _, slot := range slots {
		if slot.Name == name {
			return slot, true, nil
		}
	}
	return topology.Slot{}, false, err
}

// CreateSlot creates a persistent logical slot. The server first waits for every running
// transaction; if ctx ends before that, no slot remains. The error has SQLSTATE 42710 (a
// conflict) if the name is taken.
func (s *Server) CreateSlot(ctx context.Context, name, plugin string) error {
	return s.CreateSlotWith(ctx, name, SlotOptions{Plugin: plugin})
}

// SlotOptions are what a logical slot is created with.
type SlotOptions struct {
	Plugin string
	// TwoPhase makes the slot send a prepared transaction at PREPARE TRANSACTION. Failover makes standbys synchronize the slot,
	// from PostgreSQL 17 on.
	TwoPhase, Failover bool
}

// CreateSlotWith is CreateSlot with more options.
func (s *Server) CreateSlotWith(ctx context.Context, name string, o SlotOptions) error {
	arguments := "$1, $2"
	for _, a := range []struct {
		name string
		is   bool
	}{{"twophase", o.TwoPhase}, {"failover", o.Failover}} {
		if a.is {
			arguments += ", " + a.name + " => true"
		}
	}
	return s.Slow(ctx, "SELECT pg_create_logical_replication_slot("+arguments+")", []any{name, o.Plugin})
}

// CopySlot creates dst as a persistent copy of src, with the given output plugin instead of src's. The error has SQLSTATE 42710
// (a conflict) if dst exists.
func (s *Server) CopySlot(ctx context.Context, src, dst, plugin string) error {
	return s.Slow(ctx, "SELECT pg_copy_logical_replication_slot($1, $2, false, $3)", []any{src, dst, plugin})
}

const advanceSQL = `SELECT (CASE WHEN target > confirmed_flush_lsn IS FALSE THEN confirmed_flush_lsn
		ELSE (pg_replication_slot_advance($1, target)).end_lsn END)::text
	FROM (SELECT) one LEFT JOIN pg_replication_slots s ON slot_name = $1::name,
		least($2::pg_lsn, CASE WHEN ` + IsFailover + ` THEN ` + FailoverLimit + ` END) target`

// AdvanceSlot advances a slot to lsn, or to the server's flush LSN if that is lower, and returns the slot's confirmed_flush_lsn.
// A slot that is already further is left alone, and a failover slot goes no further than FailoverLimit.
//
// The server decodes all WAL in between, with no timeout other than that of ctx. The error has SQLSTATE 55006 (transient) if a
// session is using the slot.
func (s *Server) AdvanceSlot(ctx context.Context, name string, lsn topology.LSN) (topology.LSN, error) {
	slot, ok, err := s.Slot(ctx, name)
	switch {
	case err != nil:
		return 0, err
	case !ok:
		return 0, noSlot(s.name, name)
	case slot.Confirmed >= lsn:
		return slot.Confirmed, nil
	}
	end, err := s.moveSlot(ctx, name, lsn.String())
	if err != nil {
		return 0, err
	}
	return topology.ParseLSN(end)
}

// DropSlot drops a slot; a missing one is no error. While a session uses the slot,
// DropSlot waits; with terminate it ends that session, if it has Healer's own role and
// application name. The error has SQLSTATE 55006 (transient) if the slot was still in use
// when ctx ended.
func (s *Server) DropSlot(ctx context.Context, name string, terminate bool) error {
	s.dropHeld(ctx, name)
	for {
		err := s.Exec(ctx, "SELECT pg_drop_replication_slot($1)", name)
		if err == nil || Is(err, "42704") {
			return nil
		}
		if !Is(err, "55006") {
			return err
		}
		if terminate {
			if err := s.endHolder(ctx, name); err != nil {
				return err
			}
		}
		if waitErr := Pause(ctx, pollEvery); waitErr != nil {
			return err
		}
	}
}

// endHolder ends the session that uses the slot if it is Healer's own.
func (s *Server) endHolder(ctx context.Context, slot string) error {
	return s.Exec(ctx, `SELECT pg_terminate_backend(a.pid)
		FROM pg_replication_slots s JOIN pg_stat_activity a ON a.pid = s.active_pid
		WHERE s.slot_name = $1 AND a.usename = current_user AND a.application_name = current_setting('application_name')`, slot)
}

// Pause waits for d, or returns ctx's error when that ends first.
func Pause(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return ctx.Err()
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
		return nil
	}
}

func noSlot(node, name string) error {
	return codes.New("slot_missing").On(node).
		Remedy("the node's agent creates missing recovery slots; a node whose slot is missing may need a rebuild").
		Errorf("replication slot %q: %w", name, ErrNoSlot)
}

// ErrNoSlot is in the chain of errors about a slot that does not exist.
var ErrNoSlot = errors.New("does not exist")
