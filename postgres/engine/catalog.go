package engine

import (
	"context"
	"slices"

	"healer/internal/codes"
	"healer/internal/rules/term"
	"healer/internal/sql/db"
	"healer/postgres"
	"healer/topology"
)

// catalog is one server's replication state, read in one snapshot.
type catalog struct {
	Subscriptions []Subscription  `json:"subscriptions"`
	Slots         []topology.Slot `json:"slots"`
	Marks         []string        `json:"marks"`
	// Made maps each mark to the id of the transaction that created it.
	Made         map[string]uint32 `json:"made"`
	SlotsUsed    int               `json:"slots_used"`
	SlotsLasting int               `json:"slots_lasting"`
	SendersUsed  int               `json:"senders_used"`
	OriginsUsed  int               `json:"origins_used"`
	// Neighbours counts the recovery slots of the server's other databases, whose recoveries would run at the same time.
	Neighbours int `json:"neighbours"`
	// Receivers are as in topology.NodeState.
	Receivers map[string]uint32 `json:"receivers"`
	// Oldest is the oldest transaction that has written anything, if it has been open for a long time.
	Oldest *openTransaction `json:"oldest"`
}

// Subscription is a subscription in the catalogs of its node, with its workers.
type Subscription struct {
	Name string `json:"name"`
	// ID is its OID in the catalogs, which survives a rename.
	ID      uint32 `json:"id"`
	Enabled bool   `json:"enabled"`
	// Slot is the name of its slot on the provider, and Origin that of its replication origin on this node.
	Slot   string `json:"slot"`
	Origin string `json:"origin"`
	// Writer is as in topology.Subscription.
	Writer uint32 `json:"writer"`
	// Publications are the publications or replication sets that it subscribes to.
	Publications []string `json:"publications"`
	// Forwards names the origins whose changes the provider forwards.
	Forwards string `json:"forwards"`
	// SynchronousCommit and Streams are as in topology.Subscription.
	SynchronousCommit string `json:"synchronous_commit"`
	Streams           bool   `json:"streams"`
	// Owned is set when Healer's role may alter it.
	Owned bool `json:"owned"`
	// ConnInfo is its connection string, empty if that cannot be read.
	ConnInfo string `json:"conninfo"`
	// Peer is the provider's id in the engine's catalogs (Linked.Self on the provider); 0 if the engine has no such ids.
	Peer     uint32       `json:"peer"`
	Progress topology.LSN `json:"progress"`
	// Received is the provider's LSN up to which the worker has received WAL; 0 if there is no worker or the
	// engine does not report it.
	Received topology.LSN `json:"received"`
	// Unready counts the tables whose initial copy is not finished.
	Unready int `json:"unready"`
	// Copied and Replayed are as in topology.Subscription.
	Copied   topology.LSN `json:"copied"`
	Replayed topology.LSN `json:"replayed"`
	// Skips is set if it will skip a transaction, or has done so since it was last
	// altered.
	Skips bool `json:"skips"`
	// DisableOnError is set if PostgreSQL disables it at the first error. Failures counts its apply worker's errors since the
	// server's statistics were last reset.
	DisableOnError bool  `json:"disable_on_error"`
	Failures       int64 `json:"failures"`
	// Halted is set if the catalogs show that the engine itself has disabled it because
	// of an error, or that it has no worker for transactions that come again after a crash.
	Halted  bool     `json:"halted"`
	Workers []Worker `json:"workers"`
}

// Worker is a process that works for a subscription.
type Worker struct {
	// Leader is set for the main apply worker, as opposed to a tablesync or parallel apply worker.
	Leader bool   `json:"leader"`
	Sync   bool   `json:"sync"`
	Wait   string `json:"wait"`
	// Open is set while the worker is in a transaction whose commit it has not received.
	Open bool `json:"open"`
	// Quiet is the number of seconds since it last received a message.
	Quiet float64 `json:"quiet"`
	// Heard changes with each message that it receives; empty if the engine does not show that.
	Heard string `json:"heard"`
	PID   int    `json:"pid"`
}

// quietFor is the number of seconds without a message after which a worker, whose provider is lost, is assumed never to receive
// the rest of its transaction.
const quietFor = 1

// stranded reports whether the worker is stuck in the middle of a transaction, holding its locks, because the rest does not
// arrive. That happens when the provider's host has vanished or its walsender hangs.
func (w Worker) stranded(d Dialect) bool {
	return w.Open && w.Quiet >= quietFor && d.Rests(w.Wait) == Listening
}

// late reports whether an apply worker is starting although its subscription is disabled. PostgreSQL shows a worker only some time
// after its launch, so Fence cannot wait for one that was launched just before. Such a worker reads its subscription once it is in
// view, and exits (InitializeLogRepWorker in worker.c). One that has read it earlier does so again before its first change.
//
// A worker that is connecting is not late: it holds the replication origin, and may have to be terminated.
func (s Subscription) late(w Worker, d Dialect) bool {
	receivedNothing := w.Heard != "" && s.Received == 0 // without Heard, the engine does not tell
	return !s.Enabled && w.Leader && receivedNothing && !w.Open && d.Rests(w.Wait) == Working
}

// State summarizes what the subscription's workers are doing. One that starts only to find the subscription disabled does not count.
func (s Subscription) State(d Dialect) topology.WorkerState {
	state := topology.WorkerNone
	for _, w := range s.Workers {
		switch {
		case s.late(w, d):
		case w.Sync, w.Leader && (w.Open || d.Rests(w.Wait) == Working):
			return topology.WorkerBusy
		case w.Leader:
			state = topology.WorkerIdle
		}
	}
	return state
}

// Stopped reports whether a disabled subscription can no longer apply anything. Parallel apply workers do not count: while the
// leader waits for messages they cannot have received their commit, and they exit with the leader.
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

// stranded reports whether the only worker that could still apply anything is stuck in an incomplete transaction.
func (s Subscription) stranded(d Dialect) bool {
	return s.Stopped(d) && slices.ContainsFunc(s.Workers, func(w Worker) bool { return w.stranded(d) })
}

const receiversJSON = `(SELECT jsonb_object_agg(slot_name, active_pid) FROM pg_replication_slots
	WHERE temporary AND database = current_database() AND starts_with(slot_name, '` + term.ReceiverPrefix + `'))`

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
	'receivers', ` + receiversJSON + `,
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

// subscriptionTo reads the current state of the node's subscription to the provider.
func (e *Engine) subscriptionTo(ctx context.Context, node, provider string) (*postgres.Server, Subscription, error) {
	s, subs, err := e.subscriptionsTo(ctx, node, provider)
	if err != nil {
		return nil, Subscription{}, err
	}
	return s, subs[0], nil
}

// subscriptionsTo reads the current state of the node's subscription to each of the providers.
func (e *Engine) subscriptionsTo(ctx context.Context, node string, providers ...string) (s *postgres.Server, out []Subscription, err error) {
	s, err = e.server(node)
	if err != nil {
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
			return nil, nil, codes.New("no_subscription").On(node).Transient().
				Remedy("create the subscription, or let Healer's role read pg_subscription.subconninfo").
				Errorf("cannot find a subscription that reads from %s", provider)
		}
		out = append(out, subs[at])
	}
	return s, out, nil
}
