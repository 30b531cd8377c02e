package demo

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"healer/internal/command/demo/show"
	"healer/internal/concurrent/beat"
	"healer/internal/lab/localpg"
	"healer/topology"
)

const (
	// progressEvery and ratesEvery are how often the view gets new numbers.
	progressEvery = 250 * time.Millisecond
	ratesEvery    = 500 * time.Millisecond
	// queryLimit is the time limit of one query for the view.
	queryLimit = 2 * time.Second
)

// startPolling reads the nodes for the view, each in its own session, until the end of the run, not only of this step.
func (r *run) startPolling(ctx context.Context) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var polling sync.WaitGroup
	r.onEnd(func() { cancel(); polling.Wait() })
	for _, s := range r.cluster.Mesh.Nodes() {
		polling.Go(func() {
			for ctx.Err() == nil {
				if err := r.pollNode(ctx, s); err != nil && ctx.Err() == nil {
					running := s.Running()
					r.life(s.Name(), func(l *show.Life) { l.Server = running })
				}
				beat.Sleep(ctx, progressEvery)
			}
		})
	}
}

// progressSQL reads a node's own position and its progress.
const progressSQL = `
	select s.subname, s.subenabled, coalesce(o.remote_lsn, '0/0')::text, pg_current_wal_flush_lsn()::text
	from pg_subscription s
	left join pg_replication_origin_status o on o.external_id = 'pg_' || s.oid
	where s.subdbid = (select oid from pg_database where datname = current_database())`

// pollNode reads one node until an error.
func (r *run) pollNode(ctx context.Context, s *localpg.Server) error {
	dial, cancel := context.WithTimeout(ctx, queryLimit)
	defer cancel()
	conn, err := s.Connect(dial)
	if err != nil {
		return err
	}
	defer func() {
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = conn.Close(end)
	}()
	for ctx.Err() == nil {
		u := show.Progress{
			Heads:   map[string]topology.LSN{},
			Applied: map[string]map[string]topology.LSN{s.Name(): {}}, Fenced: map[string][]string{},
		}
		query, cancel := context.WithTimeout(ctx, queryLimit)
		rows, err := conn.Query(query, progressSQL)
		if err == nil {
			for rows.Next() {
				var sub, applied, head string
				var enabled bool
				err = rows.Scan(&sub, &enabled, &applied, &head)
				if err == nil {
					r.addProgress(&u, s.Name(), sub, enabled, applied, head)
				}
			}
			rows.Close()
			err = rows.Err()
		}
		cancel()
		if err != nil {
			return err
		}
		u.At = r.now()
		r.life(s.Name(), func(l *show.Life) { l.Server = true })
		r.view.Show(u)
		beat.Sleep(ctx, progressEvery)
	}
	return nil
}

func (r *run) addProgress(u *show.Progress, node, sub string, enabled bool, applied, head string) {
	for _, origin := range r.cluster.Mesh.Names() {
		if localpg.SubscriptionName(node, origin) != sub {
			continue
		}
		at, err := topology.ParseLSN(applied)
		if err == nil {
			u.Applied[node][origin] = at
		}
		if !enabled {
			u.Fenced[node] = append(u.Fenced[node], origin)
		}
	}
	if at, err := topology.ParseLSN(head); err == nil {
		u.Heads[node] = at
	}
}

// final is an error after which waiting makes no sense.
type final struct{ error }

// poll calls cond repeatedly until it succeeds, ctx ends, or its error is final. The error says
// what is still missing.
func poll(ctx context.Context, cond func(context.Context) error) error {
	for {
		var end final
		err := cond(ctx)
		if err == nil || ctx.Err() != nil || errors.As(err, &end) {
			return err
		}
		if !beat.Sleep(ctx, 50*time.Millisecond) {
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
	}
}
