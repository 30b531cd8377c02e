package steps

import (
	"context"
	"time"

	"healer/internal/data/apply"
	"healer/internal/data/keyset"
	"healer/internal/data/replay"
	"healer/internal/data/wal"
	"healer/internal/parallel"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// replay streams the clone and applies the gap.
func (r *Run) replay(ctx context.Context, p planner.Plan, l *lane, session *apply.Session) (apply.Report, *keyset.Touched, error) {
	gap, err := r.gapOf(ctx, p, l)
	defer closeGap(context.WithoutCancel(ctx), gap)
	if err != nil {
		return apply.Report{}, nil, err
	}
	open, adapt := r.stream, func(c *carrier) replay.Mesh { return c }
	if r.relay != nil { // it has just read the same clone
		open, adapt = r.reopen, r.relay
	}
	mesh := &carrier{r: r, plan: p, lane: l, publications: gap.Books.Publications, unblocker: r.unblocker(p), stops: map[topology.LSN]int{}}
	if mesh.stream, err = open(ctx, p, l, mesh.publications); err != nil {
		return apply.Report{}, nil, err
	}
	gap.Mesh = adapt(mesh)
	report, touched, err := replay.Replay(ctx, session, mesh.stream, gap)
	// Replay has reported the outcome already.
	_ = mesh.stream.Close(context.WithoutCancel(ctx))
	return report, touched, r.Wrap(l.Target, err)
}

// gapOf reads from both nodes what describes the lane's gap. The caller closes the gap, also after an error.
func (r *Run) gapOf(ctx context.Context, p planner.Plan, l *lane) (replay.Gap, error) {
	books := &replay.Books{Far: r.Repair.Far(l.Source)}
	gap := replay.Gap{Origin: p.Node, Source: l.Source, Floor: l.From, Watermark: l.To, Books: books, Spill: keyset.Spill{Dir: r.SpillDir}}
	source, sub, err := r.seen(p, l.Source)
	if err != nil {
		return gap, err
	}
	gap.SourceOrigin, gap.Authors = sub.Origin, source.Authors()
	var tables map[string][]topology.TableName
	var confirms string
	err = parallel.All(
		func() (err error) { tables, err = r.tables(ctx, r.withoutLost(p), l.Target); return err },
		func() (err error) { gap.Sift, err = r.sieve(ctx, p, l); return err },
		func() (err error) { books.Received, err = r.Engine.Tables(ctx, l.Source, sub); return err },
		func() (err error) {
			books.Publications, err = r.Engine.Publications(ctx, l.Source, l.Target, p.Node)
			return err
		},
		func() (err error) { books.Conn, err = r.session(ctx, l.Source); return err },
		func() (err error) { gap.Queue, err = r.Engine.Queue(ctx, l.Target); return err },
		func() (err error) { gap.Repeats, err = r.Engine.Repeats(ctx, l.Source); return err },
		// No message is at position 0: that mark stands for the migrations.
		func() (err error) {
			gap.Migrated, confirms, err = r.Engine.DoneAfter(ctx, l.Target, p.Node, 0, 0)
			return err
		})
	gap.Tables, gap.Confirm = tables[l.Target], "SELECT pg_replication_origin_create("+postgres.Literal(confirms)+")"
	return gap, err
}

// closeGap ends the sessions of gapOf.
func closeGap(ctx context.Context, gap replay.Gap) {
	_ = gap.Sift.Close(ctx)
	if gap.Books.Conn != nil {
		_ = gap.Books.Conn.Close(ctx)
	}
}

// reopen opens the clone again, once its walsender has noticed that the previous stream ended.
func (r *Run) reopen(ctx context.Context, p planner.Plan, l *lane, publications []string) (*wal.Stream, error) {
	limit := time.Now().Add(lingering)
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

// stream opens the clone up to the source's present position. Asynchronous commits of its apply
// workers are flushed first, because only flushed WAL is decoded.
func (r *Run) stream(ctx context.Context, p planner.Plan, l *lane, publications []string) (*wal.Stream, error) {
	server, err := r.server(l.Source)
	if err != nil {
		return nil, err
	}
	opts := wal.StreamOptions{Node: l.Source, Slot: l.Clone, Publications: publications}
	if opts.Until, err = r.Engine.Flush(ctx, l.Source); err != nil {
		return nil, err
	}
	if opts.Format, err = r.Engine.Format(ctx, l.Source, l.Target, p.Node); err != nil {
		return nil, err
	}
	conn, err := server.Replication(ctx)
	if err != nil {
		return nil, r.Wrap(l.Source, err)
	}
	stream, err := wal.OpenStream(ctx, conn, opts)
	if err != nil {
		_ = conn.Close(context.WithoutCancel(ctx))
		return nil, r.Wrap(l.Source, err)
	}
	return stream, nil
}
