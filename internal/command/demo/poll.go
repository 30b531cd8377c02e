package demo

import (
	"context"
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

// repeat calls f after every pause until the end of the run, not only of this step.
func (r *run) repeat(ctx context.Context, pause time.Duration, f func(context.Context)) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var running sync.WaitGroup
	r.onEnd(running.Wait)
	r.onEnd(cancel)
	running.Go(func() {
		for beat.Sleep(ctx, pause) {
			f(ctx)
		}
	})
}

// progress is a node's own position, and by subscription what it has applied and whether that is disabled.
type progress struct {
	Head     topology.LSN
	Applied  map[string]topology.LSN
	Disabled map[string]bool
}

const progressSQL = `
		select json_build_object('head', pg_current_wal_flush_lsn(),
			'applied', json_object_agg(s.subname, coalesce(o.remote_lsn, '0/0')),
			'disabled', json_object_agg(s.subname, not s.subenabled))
		from pg_subscription s
		left join pg_replication_origin_status o on o.external_id = 'pg_' || s.oid
		where s.subdbid = (select oid from pg_database where datname = current_database())`

// showProgress reads a node for the view.
func (r *run) showProgress(ctx context.Context, s *localpg.Server) {
	ctx, cancel := context.WithTimeout(ctx, queryLimit)
	defer cancel()
	node := s.Name()
	p, err := localpg.Value[progress](ctx, s, progressSQL) // in a session that stays open
	r.life(node, func(l *show.Life) { l.Server = s.Running() })
	if err != nil {
		return
	}
	u := show.Progress{Node: node, Head: p.Head, Applied: map[string]topology.LSN{}}
	for _, origin := range r.opts.names() {
		sub := localpg.SubscriptionName(node, origin)
		u.Applied[origin] = p.Applied[sub]
		if p.Disabled[sub] {
			u.Fenced = append(u.Fenced, origin)
		}
	}
	r.view.Show(u)
}

// showRates updates the rates in the view from now on.
func (r *run) showRates(ctx context.Context) {
	before, at := r.work.Stats(), time.Now()
	r.repeat(ctx, ratesEvery, func(context.Context) {
		now, stats := time.Now(), r.work.Stats()
		u := show.Rates{At: r.now()}
		for i, s := range stats {
			u.Nodes = append(u.Nodes, show.Rate{
				Node: s.Node, Total: s.Transactions,
				PerSecond: float64(s.Transactions-before[i].Transactions) / now.Sub(at).Seconds(),
			})
		}
		before, at = stats, now
		r.view.Show(u)
	})
}
