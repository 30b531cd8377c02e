package engine

import (
	"context"
	"fmt"
	"slices"

	"healer/internal/data/server/db"
	"healer/postgres"
	"healer/topology"
)

// catalog is what is read about the mesh from one server, in one snapshot.
type catalog struct {
	Subscriptions []Subscription  `json:"subscriptions"`
	Slots         []topology.Slot `json:"slots"`
	Marks         []string        `json:"marks"`
	// Made has the transaction that created each mark.
	Made         map[string]uint32 `json:"made"`
	SlotsUsed    int               `json:"slots_used"`
	SlotsLasting int               `json:"slots_lasting"`
	SendersUsed  int               `json:"senders_used"`
	OriginsUsed  int               `json:"origins_used"`
	// Neighbours counts the recovery slots of other databases, whose recoveries run at the same time.
	Neighbours int `json:"neighbours"`
	// Oldest is the oldest transaction that has written, if it has been open for long.
	Oldest *openTransaction `json:"oldest"`
}

// Subscription is a subscription in the catalogs of its node, with its workers.
type Subscription struct {
	Name string `json:"name"`
	// ID is its id in the catalogs, which does not change with its name: an oid.
	ID      uint32 `json:"id"`
	Enabled bool   `json:"enabled"`
	// Slot is the slot's name at the provider, Origin that of the replication origin here.
	Slot   string `json:"slot"`
	Origin string `json:"origin"`
	// Writer is as in topology.Subscription.
	Writer uint32 `json:"writer"`
	// Publications are the publications or replication sets that it subscribes to.
	Publications []string `json:"publications"`
	// Forwards names the origins whose changes the provider forwards.
	Forwards string `json:"forwards"`
	// SynchronousCommit is as in topology.Subscription.
	SynchronousCommit string `json:"synchronous_commit"`
	// Owned is set when Healer's role may alter it.
	Owned bool `json:"owned"`
	// ConnInfo is its connection string, empty if that cannot be read.
	ConnInfo string `json:"conninfo"`
	// Peer is the provider's id in the catalogs, as Linked.Self there; 0 if they have
	// none.
	Peer     uint32       `json:"peer"`
	Progress topology.LSN `json:"progress"`
	// Received is the position of the provider's log that the worker has received; 0 if
	// there is none or the engine does not report it.
	Received topology.LSN `json:"received"`
	// Unready counts the tables whose initial copy is not finished.
	Unready int `json:"unready"`
	// Copied and Replayed are as in topology.Subscription.
	Copied   topology.LSN `json:"copied"`
	Replayed topology.LSN `json:"replayed"`
	// Skips is set if it will skip a transaction, or has done so since it was last
	// altered.
	Skips bool `json:"skips"`
	// DisableOnError is set if PostgreSQL disables it at the first error, Failures is how
	// often its apply worker has failed since the server's statistics began.
	DisableOnError bool  `json:"disable_on_error"`
	Failures       int64 `json:"failures"`
	// Halted is set if the catalogs show that the engine itself has disabled it because
	// of an error.
	Halted  bool     `json:"halted"`
	Workers []Worker `json:"workers"`
}

// Worker is a process that works for a subscription.
type Worker struct {
	// Leader is the apply worker itself, not one that copies a table or helps with a
	// streamed transaction.
	Leader bool   `json:"leader"`
	Sync   bool   `json:"sync"`
	Wait   string `json:"wait"`
	// Open is set while it is in a transaction whose end it has not received.
	Open bool `json:"open"`
	// Quiet is for how many seconds it has received nothing.
	Quiet float64 `json:"quiet"`
	// Heard changes with each message that it receives; empty if the engine does not show that.
	Heard string `json:"heard"`
	PID   int    `json:"pid"`
}

// quietFor is for how many seconds a worker must have received nothing before the rest of
// its transaction is given up, when its provider is lost.
const quietFor = 1

// stranded reports that the worker has part of a transaction, with its locks, and the
// rest does not come: its provider's host has vanished, or its walsender hangs.
func (w Worker) stranded(d Dialect) bool {
	return w.Open && w.Quiet >= quietFor && d.Rests(w.Wait) == Listening
}

// State returns what the workers do.
func (s Subscription) State(d Dialect) topology.WorkerState {
	state := topology.WorkerNone
	for _, w := range s.Workers {
		switch {
		case w.Sync, w.Leader && (w.Open || d.Rests(w.Wait) == Working):
			return topology.WorkerBusy
		case w.Leader:
			state = topology.WorkerIdle
		}
	}
	return state
}

// Stopped reports that a disabled subscription can apply nothing more. A worker that
// helps with a streamed transaction does not have its end while the apply worker waits
// for messages, and ends with it.
func (s Subscription) Stopped(d Dialect) bool {
	led := len(s.Workers) == 0
	for _, w := range s.Workers {
		if w.Sync || w.Leader && d.Rests(w.Wait) != Connecting && !w.stranded(d) {
			return false
		}
		led = led || w.Leader
	}
	return led
}

// stranded reports that the only worker that may still apply gets no more of its
// transaction.
func (s Subscription) stranded(d Dialect) bool {
	return s.Stopped(d) && slices.ContainsFunc(s.Workers, func(w Worker) bool { return w.stranded(d) })
}

func (t nodeDialect) catalogSQL() string {
	origins := `0`
	if t.grants.Progress {
		origins = `(SELECT count(*) FROM pg_show_replication_origin_status())`
	}
	return `SELECT jsonb_build_object(
	'subscriptions', ` + t.Subscriptions(t.grants) + `,
	'slots', ` + postgres.SlotsJSON + `,
	'marks', ` + postgres.MarksJSON + `,
	'made', ` + postgres.MadeJSON + `,
	'slots_lasting', ` + lastingSlots + `,
	'slots_used', (SELECT count(*) FROM pg_replication_slots),
	'senders_used', (SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'walsender'),
	'neighbours', (SELECT count(*) FROM pg_replication_slots
		WHERE database <> current_database() AND ` + db.IsRecoverySlot + ` AND NOT temporary),
	'oldest', ` + oldestSQL + `,
	'origins_used', ` + origins + `)`
}

// subscriptions reads the node's subscriptions again.
func (e *Engine) subscriptions(ctx context.Context, s *postgres.Server) ([]Subscription, error) {
	t, err := e.dialectOf(ctx, s)
	if err != nil {
		return nil, err
	}
	var subs []Subscription
	err = s.JSON(ctx, &subs, "SELECT "+t.Subscriptions(t.grants))
	return subs, err
}

// byID reads one subscription again; false if it no longer exists.
func (e *Engine) byID(ctx context.Context, s *postgres.Server, id uint32) (Subscription, bool, error) {
	subs, err := e.subscriptions(ctx, s)
	for _, sub := range subs {
		if sub.ID == id {
			return sub, true, nil
		}
	}
	return Subscription{}, false, err
}

// reading reads the node's subscription to the provider again.
func (e *Engine) reading(ctx context.Context, node, provider string) (*postgres.Server, Subscription, error) {
	s, subs, err := e.readings(ctx, node, provider)
	if err != nil {
		return nil, Subscription{}, err
	}
	return s, subs[0], nil
}

// readings is reading for several providers.
func (e *Engine) readings(ctx context.Context, node string, providers ...string) (s *postgres.Server, out []Subscription, err error) {
	if s, err = e.server(node); err != nil {
		return nil, nil, err
	}
	subs, err := e.subscriptions(ctx, s)
	if err != nil {
		return nil, nil, err
	}
	for _, provider := range providers {
		reads := func(sub Subscription) bool { return e.providers.of(node, sub) == provider }
		if !slices.ContainsFunc(subs, reads) {
			e.providers.refresh(ctx, node, subs)
		}
		at := slices.IndexFunc(subs, reads)
		if at < 0 {
			return nil, nil, &topology.Fault{
				Class: topology.Transient, Code: "no_subscription", Node: node,
				Hint: "create the subscription, or let Healer's role read pg_subscription.subconninfo",
				Err:  fmt.Errorf("no subscription is known to read from %s", provider),
			}
		}
		out = append(out, subs[at])
	}
	return s, out, nil
}
