package workload

import (
	"context"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/internal/session"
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
	var unflushed pendingSample
	read := func(ctx context.Context, conn *pgx.Conn) error {
		got, err := s.Read(ctx, conn)
		if err != nil {
			return err
		}
		w.samples.Add(got)
		var written, flushed int64
		if err := conn.QueryRow(ctx, logSQL).Scan(&written, &flushed); err != nil {
			return err
		}
		for _, s := range unflushed.add(got, written, flushed) {
			w.board.observe(s)
		}
		return nil
	}
	kept := session.Kept{On: n.On}
	defer kept.Close()
	for beat.Sleep(ctx, w.opts.Sampling) {
		limited, cancel := context.WithTimeout(ctx, w.opts.OpLimit)
		if kept.Do(limited, read) != nil {
			unflushed = pendingSample{}
		}
		cancel()
	}
}
