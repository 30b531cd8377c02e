package main

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/internal/bench/figures"
	"healer/internal/lab/localcluster"
	"healer/postgres"
)

const (
	// So many clients increment one counter, each with this pause after every attempt.
	clients = 4
	think   = 20 * time.Millisecond
	// enough is how many writes show that clients can write.
	enough = 100
)

// Each increment leaves a row with an id of its own, which shows on which servers it has arrived.
func schema() []string {
	return []string{"create table counter (id int primary key, n int not null)", "insert into counter values (1, 0)", "create table increment (id bigint primary key)"}
}

const incrementSQL = "with c as (update counter set n = n + 1 returning n) insert into increment select $1 from c"

// load is clients that write through HAProxy, and connect again after any error.
type load struct {
	site *site
	stop func()

	mu   sync.Mutex
	next int64
	// acknowledged has, by id, when the commit was.
	acknowledged map[int64]time.Time
}

func (s *site) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	return s.net.Host(front).Dial(ctx, addr)
}

func startLoad(ctx context.Context, s *site) *load {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	l := &load{site: s, acknowledged: map[int64]time.Time{}, stop: func() { cancel(); running.Wait() }}
	for range clients {
		running.Go(func() {
			for postgres.Pause(ctx, think) == nil {
				l.session(ctx)
			}
		})
	}
	return l
}

func (l *load) session(ctx context.Context) {
	conn, err := l.site.connect(ctx, front, frontPort)
	if err != nil {
		return
	}
	defer postgres.Hangup(conn.PgConn())
	for postgres.Pause(ctx, think) == nil {
		l.mu.Lock()
		l.next++
		id := l.next
		l.mu.Unlock()
		if _, err := conn.Exec(ctx, incrementSQL, id); err != nil {
			return
		}
		l.mu.Lock()
		l.acknowledged[id] = time.Now()
		l.mu.Unlock()
	}
}

// after returns the times of the commits since then, in order.
func (l *load) after(since time.Time) []time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.SortedFunc(maps.Values(l.acknowledged), time.Time.Compare), since.After)
}

func (l *load) awaitWrites(ctx context.Context, since time.Time) error {
	return localcluster.Await(ctx, func(context.Context) error {
		if len(l.after(since)) < enough {
			return errors.New("clients cannot write")
		}
		return nil
	})
}

// result compares the counter on the new primary with the increments that either survivor has.
func (l *load) result(ctx context.Context, began time.Time) (r figures.Failover, err error) {
	times := l.after(began.Add(-time.Second))
	for i := 1; i < len(times); i++ {
		r.Seconds = max(r.Seconds, times[i].Sub(times[i-1]).Seconds())
	}
	survived := map[int64]bool{}
	for _, node := range []string{second, third} {
		ids, err := l.column(ctx, node, serverPort, "select id from increment")
		if err != nil {
			return r, err
		}
		for _, id := range ids {
			survived[id] = true
		}
	}
	counter, err := l.column(ctx, front, frontPort, "select n from counter")
	if err != nil {
		return r, err
	}
	served, err := l.column(ctx, front, frontPort, "select id from increment")
	if err != nil {
		return r, err
	}
	for id := range l.acknowledged {
		if !survived[id] {
			r.Unsent++
		}
		if !slices.Contains(served, id) {
			r.Missing++
		}
	}
	r.Acknowledged, r.Lost = len(l.acknowledged), max(0, len(survived)-int(counter[0]))
	return r, nil
}

// column tries until it succeeds: Patroni restarts a replica to follow the new leader.
func (l *load) column(ctx context.Context, host string, port int, sql string) (values []int64, err error) {
	err = localcluster.Await(ctx, func(ctx context.Context) error {
		conn, err := l.site.connect(ctx, host, port)
		if err != nil {
			return err
		}
		defer postgres.Hangup(conn.PgConn())
		rows, _ := conn.Query(ctx, sql) // CollectRows returns the error
		values, err = pgx.CollectRows(rows, pgx.RowTo[int64])
		return err
	})
	return values, err
}
