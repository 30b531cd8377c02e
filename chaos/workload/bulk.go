package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/internal/session"
)

// Of the rows of a load one in activeOf is written again: all would crowd out the others.
const (
	loadRows = 1000
	activeOf = 20
)

// Load has a client of the node copy many rows into item, and returns how many.
func (w *Workload) Load(ctx context.Context, node string) (int, error) {
	return w.ask(ctx, node, kindLoad)
}

// Purge has a client of the node delete most rows of item, and returns how many.
func (w *Workload) Purge(ctx context.Context, node string) (int, error) {
	return w.ask(ctx, node, kindPurge)
}

// order is the kind of a client's next transaction; done is nil if nobody waits for it.
type order struct {
	kind string
	done chan transaction
}

func (o order) answer(t *transaction) {
	if o.done != nil {
		o.done <- *t
	}
}

// order returns what the client does next.
func (c *client) order() order {
	if !c.opened {
		return order{kind: kindOpen}
	}
	select {
	case o := <-c.orders:
		return o
	default:
		return order{kind: c.kind()}
	}
}

// ask leaves the transaction to a client, so that it is recorded and judged like any other.
func (w *Workload) ask(ctx context.Context, node, kind string) (int, error) {
	i := slices.IndexFunc(w.clients, func(c *client) bool { return c.node.Name == node })
	if i < 0 {
		return 0, fmt.Errorf("node %q: use one of %v", node, w.opts.names())
	}
	o := order{kind, make(chan transaction, 1)}
	select {
	case w.clients[i].orders <- o:
	case <-ctx.Done():
		return 0, fmt.Errorf("no client writes on %s: %w", node, context.Cause(ctx))
	}
	t := <-o.done // within OpLimit
	rows := len(t.written())
	switch {
	case t.Outcome != history.Committed:
		return 0, errors.New(t.Error)
	case rows == 0:
		return 0, fmt.Errorf("%s has no row that it may write at the moment", node)
	}
	return rows, nil
}

// stock reserves n new rows.
func (b *board) stock(node string, n int) (out []claim) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := 0; i < n && !b.held; i++ {
		it := b.create(node)
		it.busy = true
		out = append(out, claim{item: it, op: history.Insert, last: i%activeOf != 0})
	}
	return out
}

// most reserves two thirds of the rows that the node can delete, also of the retired ones.
func (b *board) most(node string, dice *rand.Rand) (out []claim) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, it := range b.all {
		if !b.held && it.live && b.free(node, it) && dice.IntN(3) > 0 {
			it.busy = true
			out = append(out, claim{item: it, op: history.Delete, last: it.retired})
		}
	}
	return out
}

func (c *client) load(claims []claim) body {
	return func(ctx context.Context, t *transaction) error {
		rows := make([][]any, len(claims))
		for i, cl := range claims {
			v := c.dice.IntN(1_000_000)
			rows[i] = []any{cl.item.key, v, t.ID, t.ID}
			t.changed(cl, v)
		}
		names := c.board.present()
		_, err := t.conn.CopyFrom(ctx, pgx.Identifier{Namespace, names.table}, []string{"id", names.column, "tx", "pad"}, pgx.CopyFromRows(rows))
		return err
	}
}

func (c *client) purge(claims []claim) body {
	return func(ctx context.Context, t *transaction) error {
		keys := make([]int64, len(claims))
		for i, cl := range claims {
			keys[i] = cl.item.key
		}
		sql := c.board.present().in(`delete from {item} where id = any($1) returning id::text`)
		rows := session.Query(ctx, t.conn, sql, keys)
		var key string
		_, err := pgx.ForEachRow(rows, []any{&key}, func() error { t.did(history.Delete, "item", key, ""); return nil })
		return err
	}
}
