package rowsync

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/internal/concurrent/parallel"
	"healer/postgres"
)

// scan reads the table in physical order on all nodes in parallel, and calls take with the rows of each statement. Calls for
// one node are sequential, but calls for different nodes may be concurrent.
func (j *job) scan(ctx context.Context, sql func(r *relation, ch chunk) string, take func(at int, rows [][][]byte) error, params ...[]byte) error {
	g, ctx := errgroup.WithContext(ctx)
	for at, r := range j.rels {
		var statements []string
		for _, ch := range r.def.chunks(j.layout.chunk) {
			statements = append(statements, sql(r, ch))
		}
		g.Go(func() error {
			return j.read(ctx, at, statements, func(rows [][][]byte) error { return take(at, rows) }, params...)
		})
	}
	return g.Wait()
}

// read runs statements on one node, as many in parallel as is allowed. All of them use one
// snapshot, so a row that moves meanwhile is neither missed nor read twice.
func (j *job) read(ctx context.Context, at int, statements []string, take func(rows [][][]byte) error, params ...[]byte) error {
	readers := j.readers[:min(len(j.readers), len(statements))]
	node := j.index[at]
	defer release(ctx, readers, node)
	if err := share(ctx, readers, node, j.rels[at].lock()); err != nil {
		return err
	}
	queue := make(chan string, len(statements))
	for _, s := range statements {
		queue <- s
	}
	close(queue)
	var taking sync.Mutex
	g, ctx := errgroup.WithContext(ctx)
	for _, c := range readers {
		g.Go(func() error {
			for sql := range queue {
				got, err := c.ask(ctx, node, sql, params...)
				if err != nil {
					return err
				}
				taking.Lock()
				err = take(got)
				taking.Unlock()
				if err != nil {
					return err
				}
				if err := postgres.Pause(ctx, j.opts.Pause); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return g.Wait()
}

// share gives all readers of a node the snapshot of the first reader. The table is locked before the snapshot is taken. In a
// snapshot from before a rewrite the table would look empty, possibly on all nodes if they ran the same DDL or TRUNCATE at
// that moment.
func share(ctx context.Context, readers []*connSet, node int, lock string) error {
	const begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY"
	first := []string{begin, lock}
	if len(readers) > 1 {
		first = append(first, "SELECT pg_catalog.pg_export_snapshot()")
	}
	var exported [][][]byte
	if err := parallel.Each(readers, func(i int, c *connSet) (err error) {
		if i == 0 {
			exported, err = c.script(ctx, node, first...)
		} else {
			_, err = c.conn(ctx, node)
		}
		return err
	}); err != nil {
		return err
	}
	return parallel.Each(readers[1:], func(_ int, c *connSet) error {
		_, err := c.script(ctx, node, begin, "SET TRANSACTION SNAPSHOT '"+string(exported[0][0])+"'")
		return err
	})
}

// release ends the readers' transactions on a node, so that they do not hold back VACUUM. If one
// cannot be ended, its connection is closed.
func release(ctx context.Context, readers []*connSet, node int) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = parallel.Each(readers, func(_ int, c *connSet) error {
		if !c.open(node) {
			return nil
		}
		if _, err := c.ask(ctx, node, "ROLLBACK"); err != nil {
			return c.conns[node].Close(ctx) // the socket is closed whatever the error
		}
		return nil
	})
}
