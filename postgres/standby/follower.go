// Package standby carries a node's recovery and history slots over a promotion, from PostgreSQL 16 on, without any
// setting.
//
// A session holds one temporary slot on each standby, at the position of the oldest of these slots on the primary.
// The session outlasts a promotion, and the slots that are missing then are copied from its slot. So nothing is
// left on a standby when the agent is gone.
package standby

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/postgres"
	"healer/topology"
)

const (
	// lookEvery is how often a standby is read; retryAfter is the pause for a server that fails, or is none.
	lookEvery  = time.Second
	retryAfter = 5 * time.Second
	// stepLimit bounds one step. The server's own limits end the slot of a session whose agent has vanished.
	stepLimit = time.Minute
	limitsSQL = "SET statement_timeout = '50s'; SET idle_session_timeout = '5min'"
	// takeOverWithin is how long a promoted server may take to become the one that the node's dsn leads to.
	takeOverWithin = time.Minute
	// stride is the longest move, so that each ends in time.
	stride = 256 << 20
	// decodesSince is the first version that has logical slots on a standby.
	decodesSince = 160000
)

// Follower looks after one server of a node.
type Follower struct {
	// Node leads to the primary, Member to this server whatever its role.
	Node, Member *postgres.Server
	// Recovery and History are the names of the slots to carry over.
	Recovery []string
	History  string
	Log      *slog.Logger
}

// Run follows the server whenever it is a standby, until ctx ends.
func (f Follower) Run(ctx context.Context) {
	for reported := false; ; {
		s := session{Follower: f}
		err := s.run(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil && (!reported || s.slot != "") {
			f.Log.Warn("cannot keep a replication slot on this standby for use after its promotion: " + err.Error())
		}
		reported = err != nil
		if postgres.Pause(ctx, retryAfter) != nil {
			return
		}
	}
}

// reading is a standby or the primary at one moment.
type reading struct {
	System, Started string
	Version         int
	Standby         bool
	// Timeline is the one that it writes or receives; 0 for a standby that is not connected.
	Timeline uint32
	Replayed topology.LSN
	Slots    []topology.Slot
}

const readingSQL = `SELECT jsonb_build_object('system', (SELECT system_identifier::text FROM pg_control_system()),
	'started', extract(epoch FROM pg_postmaster_start_time())::text, 'version', current_setting('server_version_num')::int,
	'standby', pg_is_in_recovery(), 'replayed', coalesce(pg_last_wal_replay_lsn(), '0/0'),
	'timeline', CASE WHEN pg_is_in_recovery() THEN (SELECT received_tli FROM pg_stat_wal_receiver WHERE status = 'streaming')
		ELSE ('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int END,
	'slots', ` + postgres.SlotsJSON + `)`

// session is one connection to the server. Any error on it drops its slot, and so ends it.
type session struct {
	Follower
	conn *pgconn.PgConn
	// slot is the name of the temporary slot once it exists, at its position.
	slot string
	at   topology.LSN
	// covered are the primary's slots that have been at or beyond that position, in the same history. A copy has
	// all that they had. The history slot is always among them, because its mark says how far back it reaches.
	covered []topology.Slot
	// promoted is when the server was first seen promoted.
	promoted time.Time
}

func (s *session) run(ctx context.Context) (err error) {
	s.conn, err = s.Member.Session(ctx)
	if err != nil {
		return err
	}
	defer postgres.Hangup(s.conn)
	if _, err := s.conn.Exec(ctx, limitsSQL).ReadAll(); err != nil {
		return err
	}
	for {
		pause, err := s.step(ctx)
		if pause == 0 || err != nil {
			return err
		}
		if err := postgres.Pause(ctx, pause); err != nil {
			return err
		}
	}
}

// step returns the pause before the next one, 0 if the session has done its work.
func (s *session) step(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	var here reading
	if err := s.ask(ctx, &here, readingSQL); err != nil {
		return 0, err
	}
	if s.slot == "" && (!here.Standby || here.Version < decodesSince) {
		return retryAfter, nil
	}
	if !here.Standby && s.promoted.IsZero() {
		s.promoted = time.Now()
	}
	switch primary, found := s.primary(ctx); {
	case found && primary.System != here.System:
		return 0, errors.New("the node's dsn does not point to this standby's primary, because the two servers have different system identifiers: correct the dsn in the configuration file")
	case found && primary.Started == here.Started:
		return 0, s.handOver(ctx, primary)
	case !here.Standby && time.Since(s.promoted) > takeOverWithin:
		return 0, errors.New("this standby has been promoted, but the node's dsn does not point to it: move the address in that dsn (a virtual IP, DNS name or proxy) to this server")
	case !here.Standby || !found:
		return lookEvery, nil
	case s.slot == "":
		if err := s.dropLeft(ctx); err != nil {
			return 0, err
		}
		return lookEvery, s.create(ctx)
	default:
		return lookEvery, s.follow(ctx, here, primary)
	}
}

// primary reads the node's primary with those of the slots that are whole; false while it has none.
func (s *session) primary(ctx context.Context) (r reading, found bool) {
	ctx, cancel := context.WithTimeout(ctx, retryAfter)
	defer cancel()
	err := s.Node.JSON(ctx, &r, readingSQL)
	r.Slots = slices.DeleteFunc(r.Slots, func(slot topology.Slot) bool {
		return slot.Name != s.History && !slices.Contains(s.Recovery, slot.Name) || slot.Confirmed == 0 || slot.WALStatus == "lost"
	})
	return r, err == nil && !r.Standby
}

// dropLeft drops the failover slots of Healer's that a former primary still has after a switchover. PostgreSQL
// synchronizes no slot while one of the names is taken.
func (s *session) dropLeft(ctx context.Context) error {
	return s.Member.Slow(ctx, `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots s
		WHERE pg_is_in_recovery() AND (slot_name = $1 OR slot_name = ANY ($2::text[])) AND to_jsonb(s) @> '{"failover": true, "synced": false}'`,
		[]any{s.History, s.Recovery})
}

// create makes the slot. That waits for a snapshot of running transactions, which an idle primary does not log.
func (s *session) create(ctx context.Context) error {
	var nudging sync.WaitGroup
	defer nudging.Wait()
	made := make(chan struct{})
	defer close(made)
	nudging.Go(func() {
		for pause := 50 * time.Millisecond; ; pause *= 2 {
			select {
			case <-made:
				return
			case <-time.After(pause):
				_ = s.Node.StandbySnapshot(ctx) // without it the slot only takes longer
			}
		}
	})
	name := fmt.Sprintf("%s%d", postgres.StandbySlotPrefix, s.conn.PID())
	if err := s.ask(ctx, &s.at, "SELECT to_jsonb(lsn) FROM pg_create_logical_replication_slot('"+name+"', 'pgoutput', true)"); err != nil {
		return err
	}
	s.slot = name
	s.Log.Info("keeping a replication slot on the standby for use after its promotion", "at", s.at.String())
	return nil
}

// follow moves the slot up to the oldest of the primary's.
func (s *session) follow(ctx context.Context, here, primary reading) error {
	to := min(here.Replayed, s.at+stride)
	for _, slot := range primary.Slots {
		to = min(to, slot.Confirmed)
	}
	if to > s.at {
		s.covered = nil
		// A move takes restart_lsn only to about where the slot was before, so it is the second that frees the WAL.
		for range 2 {
			if err := s.ask(ctx, &s.at, fmt.Sprintf("SELECT to_jsonb(end_lsn) FROM pg_replication_slot_advance('%s', '%s')", s.slot, max(to, s.at))); err != nil {
				return err
			}
		}
	}
	if here.Timeline == primary.Timeline {
		had := len(s.covered)
		s.covered = slices.DeleteFunc(primary.Slots, func(slot topology.Slot) bool { return slot.Confirmed < s.at && slot.Name != s.History })
		if len(s.covered) > had {
			s.Log.Debug("the slot on the standby stands in for others", "count", len(s.covered))
		}
	}
	return nil
}

// handOver copies the slots that the promoted server lacks.
func (s *session) handOver(ctx context.Context, primary reading) error {
	for _, slot := range s.covered {
		if slices.ContainsFunc(primary.Slots, func(has topology.Slot) bool { return has.Name == slot.Name }) {
			continue
		}
		err := s.Node.CopySlot(ctx, s.slot, slot.Name, slot.Plugin)
		if postgres.Is(err, "42710") {
			continue // the keeper was faster
		}
		if err != nil {
			return err
		}
		s.Log.Info("replication slot recreated on the promoted standby", "slot", slot.Name, "at", s.at.String())
	}
	return nil
}

// ask runs a query for one JSON value.
func (s *session) ask(ctx context.Context, into any, sql string) error {
	got, err := s.conn.Exec(ctx, sql).ReadAll()
	if err != nil {
		return err
	}
	return json.Unmarshal(got[0].Rows[0][0], into)
}
