package engine

import (
	"context"

	"healer/topology"
)

// Pulse is a snapshot of what a node's replication processes are doing. It is more detailed than an observation, and is read
// only while a link makes no progress.
type Pulse struct {
	// Inserted is the node's WAL insert LSN, which includes WAL that is not flushed yet.
	Inserted topology.LSN `json:"inserted"`
	// Senders is keyed by slot name, and Appliers by subscription name.
	Senders  map[string]Sender  `json:"senders"`
	Appliers map[string]Applier `json:"-"`
}

// Sender is the provider's end of a link.
type Sender struct {
	// PID is the walsender's process id; 0 if there is none. Wait is its wait event, in lower case because the capitalization
	// differs between PostgreSQL versions.
	PID  int    `json:"pid"`
	Wait string `json:"wait"`
	// Sent is the LSN up to which it has read the WAL. Written is the LSN that the subscriber has reported as received.
	Sent    topology.LSN `json:"sent"`
	Written topology.LSN `json:"written"`
	// Replied changes with each reply of the subscriber that it has processed.
	Replied string `json:"replied"`
	// Decoded counts the bytes that all walsenders of the slot have decoded.
	Decoded int64 `json:"decoded"`
}

// Applier is the subscriber's end of a link.
type Applier struct {
	// PID is the apply worker's process id; 0 if there is none. Wait is its wait event, and Rest the state that this implies.
	PID  int
	Wait string
	Rest Rest
	// Heard changes with each message that the apply worker receives; it is empty if the engine does not show that.
	Heard string
	// Open: it has begun a transaction. Busy: it or another worker of the subscription is computing or doing I/O.
	Open, Busy bool
	// Overdue: it has waited for longer than wal_receiver_timeout, which should have ended it.
	Overdue bool
	// Copying: pglogical or Spock is making the initial copy of the tables, and is not streaming yet.
	Copying bool
	// Migrating: it or another worker of the subscription is running a recorded schema change, or waits for the
	// earlier changes of another node. Either may write nothing for a long time.
	Migrating bool
	// Locked is the process id of a worker that is waiting for another session's lock; 0 if there is none.
	Locked int
	// NoRoom: max_logical_replication_workers or max_worker_processes allows no further worker.
	NoRoom bool
}

// background describes what the server's background processes are doing.
type background struct {
	Processes map[int]struct {
		Class   string `json:"class"`
		Writing bool   `json:"writing"`
		// Migrating is recognized by the application_name that the DDL journal's trigger sets.
		Migrating bool `json:"migrating"`
	} `json:"processes"`
	// Timeout is wal_receiver_timeout in seconds.
	Timeout float64 `json:"timeout"`
	NoRoom  bool    `json:"no_room"`
}

const pulseFields = `'inserted', pg_current_wal_insert_lsn(),
	'senders', (SELECT jsonb_object_agg(s.slot_name, jsonb_build_object('pid', s.active_pid, 'wait', lower(a.wait_event),
			'sent', r.sent_lsn, 'written', r.write_lsn, 'replied', r.reply_time, 'decoded', t.total_bytes + t.spill_bytes))
		FROM pg_replication_slots s LEFT JOIN pg_stat_replication r ON r.pid = s.active_pid
		LEFT JOIN pg_stat_activity a ON a.pid = s.active_pid LEFT JOIN pg_stat_replication_slots t ON t.slot_name = s.slot_name
		WHERE s.database = current_database() AND NOT s.temporary),
	'processes', (SELECT jsonb_object_agg(pid, jsonb_build_object('class', wait_event_type, 'writing', backend_xid IS NOT NULL,
			'migrating', starts_with(application_name, 'healer: ')))
		FROM pg_stat_activity WHERE datname = current_database() AND backend_type <> 'client backend'),
	'timeout', (SELECT setting::float8 / 1000 FROM pg_settings WHERE name = 'wal_receiver_timeout'),
	'no_room', (SELECT count(pid) >= current_setting('max_logical_replication_workers')::int FROM pg_stat_subscription)
		OR (SELECT count(*) >= current_setting('max_worker_processes')::int FROM pg_stat_activity WHERE backend_type <> ALL (` + noWorkers + `))`

// noWorkers lists the backend types that do not count against max_worker_processes. Background workers choose their own type
// names, so they cannot be listed.
const noWorkers = `'{client backend, autovacuum launcher, autovacuum worker, background writer, checkpointer, walwriter, walsender,
	walreceiver, startup, archiver, walsummarizer, slotsync worker, io worker}'`

// Pulse reads what the node's replication processes are doing, to find out why a link makes no progress.
func (e *Engine) Pulse(ctx context.Context, node string) (Pulse, error) {
	ctx, cancel := context.WithTimeout(ctx, observeLimit)
	defer cancel()
	s, t, err := e.at(ctx, node)
	if err != nil {
		return Pulse{}, err
	}
	var read struct {
		Pulse
		background
		Subscriptions []Subscription `json:"subscriptions"`
	}
	if err := s.JSON(ctx, &read, `SELECT jsonb_build_object(`+pulseFields+`, 'subscriptions', `+t.Subscriptions(t.grants)+`)`); err != nil {
		return Pulse{}, err
	}
	read.Appliers = make(map[string]Applier, len(read.Subscriptions))
	for _, sub := range read.Subscriptions {
		read.Appliers[sub.Name] = read.applier(t, sub)
	}
	return read.Pulse, nil
}

// overdueBy is how many seconds a worker may take to notice its timeout.
const overdueBy = 3

func (b background) applier(d Dialect, sub Subscription) Applier {
	native := d.Extension() == ""
	a := Applier{NoRoom: native && b.NoRoom, Copying: !native && sub.Unready > 0}
	for _, w := range sub.Workers {
		p, rest := b.Processes[w.PID], d.Rests(w.Wait)
		if w.Leader {
			a.PID, a.Wait, a.Rest, a.Heard, a.Open = w.PID, w.Wait, rest, w.Heard, w.Open || p.Writing
			a.Overdue = rest == Listening && b.Timeout > 0 && w.Quiet > b.Timeout+overdueBy
		}
		a.Migrating = a.Migrating || p.Migrating
		switch p.Class {
		case "Lock":
			if w.Wait != "applytransaction" { // a leader and its parallel apply worker wait for each other on this lock
				a.Locked = w.PID
			}
		case "", "IO", "LWLock", "Timeout":
			a.Busy = a.Busy || rest == Working
		}
	}
	return a
}
