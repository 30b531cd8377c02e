package workload

import (
	"context"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/snapshot"
	"healer/internal/concurrent/beat"
)

// logSQL selects how far the server's log is written and flushed.
const logSQL = `select pg_wal_lsn_diff(pg_current_wal_insert_lsn(), '0/0')::bigint, pg_wal_lsn_diff(pg_current_wal_flush_lsn(), '0/0')::bigint`

// pendingSample delays a sample until all that it shows is flushed. Apply workers commit
// asynchronously, and a server that is killed loses such commits and receives them again,
// maybe after later ones of others. So the board must not use a sample before that.
type pendingSample struct {
	sample  history.Sample
	written int64
	waits   bool
}

// add adds a sample, after which the log was written and flushed up to these positions,
// and returns the samples that can be used now.
func (p *pendingSample) add(s history.Sample, written, flushed int64) (out []history.Sample) {
	if p.waits && p.written <= flushed {
		out = append(out, p.sample)
		p.waits = false
	}
	switch {
	case written <= flushed:
		out = append(out, s)
		p.waits = false
	case !p.waits:
		*p = pendingSample{s, written, true}
	}
	return out
}

// sample reads a server repeatedly, for the board and for the record.
func (w *Workload) sample(ctx context.Context, n Node) {
	s := snapshot.Sampler{
		Node: n.Name, Nodes: w.opts.names(), Clients: w.opts.Clients, Journal: Namespace + ".entries", Start: w.opts.Start,
	}
	var conn *pgx.Conn
	var unflushed pendingSample
	end := func() {
		unflushed = pendingSample{}
		if conn != nil {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), w.opts.OpLimit)
			defer cancel()
			_ = conn.Close(ctx)
			conn = nil
		}
	}
	defer end()
	for beat.Sleep(ctx, w.opts.Sampling) {
		limit, cancel := context.WithTimeout(ctx, w.opts.OpLimit)
		var err error
		if conn == nil {
			conn, err = n.On.Connect(limit)
		}
		if err == nil {
			got, rerr := s.Read(limit, conn)
			err = rerr
			if err == nil {
				w.mu.Lock()
				w.samples = append(w.samples, got)
				w.mu.Unlock()
				var written, flushed int64
				err = conn.QueryRow(limit, logSQL).Scan(&written, &flushed)
				if err == nil {
					for _, s := range unflushed.add(got, written, flushed) {
						w.board.observe(s)
					}
				}
			}
		}
		cancel()
		if err != nil {
			end()
		}
	}
}
