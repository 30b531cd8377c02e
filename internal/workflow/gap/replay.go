package gap

import (
	"context"
	"errors"
	"slices"
	"time"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/carry/apply"
	"healer/internal/data/carry/replay"
	"healer/internal/data/server/wal"
	"healer/internal/data/unique/unblock"
	"healer/internal/sql/keyset"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/spock"
	"healer/topology"
)

// Engine is what the replay of a gap needs of the mesh. *engine.Engine satisfies it.
type Engine interface {
	linkheal.Engine
	Publications(ctx context.Context, source, target, lost string) ([]string, error)
	Filters(ctx context.Context, source, target, lost string) (map[topology.TableName]string, error)
	Queue(ctx context.Context, node string) (topology.TableName, error)
	Resume(ctx context.Context, node, subscription string) (bool, error)
	Repeats(ctx context.Context, node string) (bool, error)
	Command(ctx context.Context, node, provider string, row map[string]string) (engine.Command, error)
	DoneAfter(ctx context.Context, node, lost string, lsn topology.LSN, earlier int) (done bool, mark string, err error)
	AdvanceSlot(ctx context.Context, node, name string, lsn topology.LSN) (topology.LSN, error)
	DropSlot(ctx context.Context, node, name string) error
	UnmarkGap(ctx context.Context, node, origin string, to topology.LSN) error
}

// Options configure a Replayer.
type Options struct {
	// SafePoint returns the newest LSN in source's WAL that is known to precede the gap of a laggard which has applied origin up
	// to from; false if none is known. It may be nil.
	SafePoint func(source, origin string, from topology.LSN) (topology.LSN, bool)
	// AllDDL allows a plan to run the queued DDL in a gap on the laggard. Definitions allows only what loses no data.
	AllDDL, Definitions bool
	// SpillDir is the directory for the touched keys of a large gap; if empty, they stay in memory.
	SpillDir string
	// Repeated is set if an earlier replay may have read the clone a moment ago, so that its walsender still holds it.
	Repeated bool
}

// Replayer replays gaps. Its methods take the plan, whose Node is the origin of the gap.
type Replayer struct {
	*step.Nodes
	engine  Engine
	options Options
}

// New makes a Replayer without contacting any server.
func New(e Engine, nodes *step.Nodes, o Options) *Replayer {
	return &Replayer{Nodes: nodes, engine: e, options: o}
}

// Others is the part of replay.Mesh that concerns the other nodes.
type Others interface {
	Settle(ctx context.Context) (topology.LSN, error)
	Free(ctx context.Context, touched *keyset.Touched)
	Concede(ctx context.Context, row unblock.Concession) (bool, error)
}

// Replay streams the clone and applies the gap.
func (r *Replayer) Replay(ctx context.Context, p planner.Plan, l *Laggard, session *apply.Session, others Others) (apply.Report, *keyset.Touched, error) {
	gap, err := r.gapOf(ctx, p, l)
	defer closeGap(context.WithoutCancel(ctx), gap)
	if err != nil {
		return apply.Report{}, nil, err
	}
	open := r.stream
	if r.options.Repeated {
		open = r.reopen
	}
	mesh := &replaying{Others: others, r: r, plan: p, laggard: l, publications: gap.Books.Publications}
	mesh.stream, err = open(ctx, p, l, mesh.publications)
	if err != nil {
		return apply.Report{}, nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer mesh.release()
	defer cancel() // first, so that nothing waits for the locks of a replay that has failed
	gap.Mesh = mesh
	if n, _ := r.Observation().Node(l.Target); n.Engine == spock.Name { // no other engine's worker stops at a missing row
		gap.CatchUp = mesh.catchUp
	}
	report, touched, err := replay.Replay(ctx, session, mesh.stream, gap)
	// Replay has reported the outcome already.
	_ = mesh.stream.Close(context.WithoutCancel(ctx))
	return report, touched, postgres.Wrap(l.Target, err)
}

// replaying gives one replay the operations that it needs from the other survivors. It implements replay.Mesh.
type replaying struct {
	Others
	r       *Replayer
	plan    planner.Plan
	laggard *Laggard
	// stream is the stream currently being read, with these publications.
	stream       *wal.Stream
	publications []string
	// messages is about the last transaction of that stream that had a queued message.
	messages messages
	// deliver and overdue are set at the first DDL, for the links that wait for it; see waiting.go.
	deliver func()
	overdue *time.Timer
}

// Again implements replay.Mesh.
func (c *replaying) Again(ctx context.Context) (*wal.Stream, error) {
	_ = c.stream.Close(ctx)
	c.messages = messages{}
	again, err := c.r.reopen(ctx, c.plan, c.laggard, c.publications)
	if err == nil {
		c.stream = again
	}
	return again, err
}

// catchUp is replay.Gap.CatchUp. A subscription that has failed may only have lacked the part of the gap that is applied by
// now, so it is enabled again.
func (c *replaying) catchUp(ctx context.Context) error {
	obs := c.r.Observation()
	target, _ := obs.Node(c.laggard.Target)
	subs := slices.DeleteFunc(slices.Clone(target.Subscriptions), func(s topology.Subscription) bool {
		provider, _ := obs.Node(s.Provider)
		return s.Provider == c.plan.Node || !provider.Reachable
	})
	return errors.Join(parallel.Errors(subs, func(_ int, s topology.Subscription) error {
		if _, err := c.r.engine.Resume(ctx, target.Name, s.Name); err != nil {
			return err
		}
		return c.r.engine.Barrier(ctx, []engine.Pair{{From: s.Provider, To: target.Name}})
	})...)
}

// gapOf reads the description of the laggard's gap from the source and the target. The caller must call
// closeGap, even after an error.
func (r *Replayer) gapOf(ctx context.Context, p planner.Plan, l *Laggard) (replay.Gap, error) {
	timestampCheck := &replay.Books{Far: r.Repair.Far(l.Source)}
	gap := replay.Gap{Origin: p.Node, Source: l.Source, Floor: l.From, Watermark: l.To, Books: timestampCheck, Spill: keyset.Spill{Dir: r.options.SpillDir}}
	source, sub, err := r.Subscription(l.Source, p.Node)
	if err != nil {
		return gap, err
	}
	gap.SourceOrigin, gap.Authors = sub.Origin, source.Authors()
	var tables map[string][]topology.TableName
	var confirms string
	err = parallel.All(
		func() (err error) {
			tables, err = r.Received(ctx, p.Node, append(r.Alive(p.Survivors), l.Target)...)
			return err
		},
		func() (err error) { gap.Sift, err = r.rowFilter(ctx, p, l); return err },
		func() (err error) { timestampCheck.Received, err = r.engine.Tables(ctx, l.Source, sub); return err },
		func() (err error) {
			timestampCheck.Publications, err = r.engine.Publications(ctx, l.Source, l.Target, p.Node)
			return err
		},
		func() (err error) { timestampCheck.Conn, err = r.Session(ctx, l.Source); return err },
		func() (err error) { gap.Queue, err = r.engine.Queue(ctx, l.Target); return err },
		func() (err error) { gap.Repeats, err = r.engine.Repeats(ctx, l.Source); return err },
		// No message has LSN 0, so the mark for that LSN is used to confirm migrations.
		func() (err error) {
			gap.Migrated, confirms, err = r.engine.DoneAfter(ctx, l.Target, p.Node, 0, 0)
			return err
		})
	gap.Tables, gap.Confirm = tables[l.Target], "SELECT pg_replication_origin_create("+postgres.Literal(confirms)+")"
	return gap, err
}

// closeGap closes the database sessions that gapOf has opened for a replay.
func closeGap(ctx context.Context, gap replay.Gap) {
	_ = gap.Sift.Close(ctx)
	if gap.Books.Conn != nil {
		_ = gap.Books.Conn.Close(ctx)
	}
}

// reopen opens the clone again, once its walsender has noticed that the previous stream ended.
func (r *Replayer) reopen(ctx context.Context, p planner.Plan, l *Laggard, publications []string) (*wal.Stream, error) {
	limit := time.Now().Add(sessionLinger)
	for {
		stream, err := r.stream(ctx, p, l, publications)
		if !postgres.Is(err, "55006") || time.Now().After(limit) {
			return stream, err
		}
		if err := postgres.Pause(ctx, 20*time.Millisecond); err != nil {
			return nil, err
		}
	}
}

// stream opens the clone up to the source's current LSN. Asynchronous commits of its apply workers are flushed first, because
// only flushed WAL is decoded.
func (r *Replayer) stream(ctx context.Context, p planner.Plan, l *Laggard, publications []string) (*wal.Stream, error) {
	server, err := r.Server(l.Source)
	if err != nil {
		return nil, err
	}
	opts := wal.StreamOptions{Node: l.Source, Slot: l.Clone, Publications: publications}
	opts.Until, err = r.engine.Flush(ctx, l.Source)
	if err != nil {
		return nil, err
	}
	opts.Format, err = r.engine.Format(ctx, l.Source, l.Target, p.Node)
	if err != nil {
		return nil, err
	}
	conn, err := server.Replication(ctx)
	if err != nil {
		return nil, postgres.Wrap(l.Source, err)
	}
	stream, err := wal.OpenStream(ctx, conn, opts)
	if err != nil {
		_ = conn.Close(context.WithoutCancel(ctx))
		return nil, postgres.Wrap(l.Source, err)
	}
	return stream, nil
}
