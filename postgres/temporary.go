package postgres

import (
	"context"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"
)

// Kept is an SQL condition on pg_replication_slots: the slot is persistent, or is a recovery or history slot that MakeTemporary
// has converted. Other temporary slots are short-lived, and are ignored.
const Kept = `(NOT temporary OR slot_name ~ '^spock_|^healer_.*_h$')`

// holder is the session that owns the slots converted by MakeTemporary. Any session may copy a temporary slot, but only its owner
// can advance or drop it.
type holder struct {
	// swapping is locked for writing while a slot is replaced by its copy, and for reading while a slot is advanced or dropped.
	swapping sync.RWMutex

	mu    sync.Mutex
	conn  *pgx.Conn
	names []string
}

// swapSQL replaces the slot $1 by a copy of the same name, which is temporary if $2 is set.
const swapSQL = `SELECT concat(pg_copy_logical_replication_slot($1, spare, true), pg_drop_replication_slot($1),
		pg_copy_logical_replication_slot(spare, $1, $2), pg_drop_replication_slot(spare))
	FROM (SELECT ('healer_swap_' || pg_backend_pid() || '_s')::name) s(spare)`

// MakeTemporary converts a slot to a temporary one of the same name, which disappears when the server stops or s is closed. Until
// then the slot works as before.
func (s *Server) MakeTemporary(ctx context.Context, name string) (err error) {
	h := s.holder
	h.swapping.Lock()
	defer h.swapping.Unlock()
	if h.conn == nil {
		h.conn, err = s.source.Open(ctx, alone(nil))
		if err != nil {
			return s.wrap(ctx, err)
		}
	}
	h.names = append(h.names, name)
	return s.wrap(ctx, h.query(ctx, new(string), swapSQL, name, true))
}

// MakePersistent undoes MakeTemporary for all slots.
func (s *Server) MakePersistent(ctx context.Context) error {
	h := s.holder
	h.swapping.Lock()
	defer h.swapping.Unlock()
	defer h.end()
	for _, name := range h.names {
		if err := h.query(ctx, new(string), swapSQL, name, false); err != nil {
			return s.wrap(ctx, err)
		}
	}
	return nil
}

// query runs a query in the holder's session. After an error it closes the session, because PostgreSQL drops all of a session's
// temporary slots on any error.
func (h *holder) query(ctx context.Context, into *string, sql string, args ...any) error {
	err := h.conn.QueryRow(ctx, sql, args...).Scan(into)
	if err != nil {
		h.end()
	}
	return err
}

func (h *holder) end() {
	if h.conn != nil {
		Hangup(h.conn.PgConn())
	}
	h.conn, h.names = nil, nil
}

func (h *holder) close() {
	h.swapping.RLock()
	defer h.swapping.RUnlock()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.end()
}

// moveSlot runs advanceSQL, in the session that owns the slot if there is one.
func (s *Server) moveSlot(ctx context.Context, name, to string) (end string, err error) {
	h := s.holder
	h.swapping.RLock()
	defer h.swapping.RUnlock()
	h.mu.Lock()
	if !slices.Contains(h.names, name) {
		h.mu.Unlock()
		return s.advance(ctx, name, to)
	}
	defer h.mu.Unlock()
	err = h.query(ctx, &end, advanceSQL, name, to)
	return end, s.wrap(ctx, err)
}

// dropHeld drops a slot if MakeTemporary has converted it, and does nothing otherwise.
func (s *Server) dropHeld(ctx context.Context, name string) {
	h := s.holder
	h.swapping.RLock()
	defer h.swapping.RUnlock()
	h.mu.Lock()
	defer h.mu.Unlock()
	if i := slices.Index(h.names, name); i >= 0 {
		h.names = slices.Delete(h.names, i, i+1)
		_ = h.query(ctx, new(string), "SELECT pg_drop_replication_slot($1)::text", name) // an error drops it too
	}
}
