package workload

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/internal/session"
)

// The number of accounts of each node, and their initial balance.
const (
	accounts = 10
	opening  = 1000
)

// open creates the accounts of the client's node.
func open(ctx context.Context, t *transaction) error {
	_, err := t.exec(ctx, `insert into `+Namespace+`.account select $1, i, $2, $3 from generate_series(1, $4::int) i`,
		t.Node, opening, t.ID, accounts)
	for i := range accounts {
		t.did(history.Insert, "account", fmt.Sprintf("%s/%d", t.Node, i+1), fmt.Sprint(opening))
	}
	return err
}

// transfer moves an amount between two accounts of the node.
func (c *client) transfer(ctx context.Context, t *transaction) error {
	from, to := 1+c.dice.IntN(accounts), 1+c.dice.IntN(accounts-1)
	if to >= from {
		to++
	}
	amount := 1 + c.dice.IntN(50)
	// In one order, so that two clients do not wait for each other.
	parts := []struct{ id, by int }{{from, -amount}, {to, amount}}
	if from > to {
		parts[0], parts[1] = parts[1], parts[0]
	}
	for _, p := range parts {
		var balance string
		err := t.conn.QueryRow(ctx, `update `+Namespace+`.account set balance = balance + $3, tx = $4 where node = $1 and id = $2
			returning balance::text`, t.Node, p.id, p.by, t.ID).Scan(&balance)
		key := fmt.Sprintf("%s/%d", t.Node, p.id)
		if errors.Is(err, pgx.ErrNoRows) {
			err = fmt.Errorf("account %s does not exist", key)
		}
		if err != nil {
			return err
		}
		t.did(history.Update, "account", key, balance)
	}
	return nil
}

// read reads the sums of all nodes.
func read(ctx context.Context, t *transaction) error {
	const sql = `select node, sum(balance)::text from ` + Namespace + `.account group by node order by node`
	var node, sum string
	_, err := pgx.ForEachRow(session.Query(ctx, t.conn, sql), []any{&node, &sum}, func() error {
		t.did(history.Read, "account", node, sum)
		return nil
	})
	return err
}

// nothing writes only the journal.
func nothing(context.Context, *transaction) error { return nil }

// scraps writes the table that only this node uses, or truncates it.
func (c *client) scraps(empty bool) body {
	return func(ctx context.Context, t *transaction) error {
		if empty {
			_, err := t.exec(ctx, `truncate `+scrap(t.Node))
			t.did(history.Truncate, "scrap_"+t.Node, "", "")
			return err
		}
		id := t.Sequence*int64(c.opts.Clients) + int64(c.number)
		_, err := t.exec(ctx, `insert into `+scrap(t.Node)+` values ($1, $2)`, id, t.ID)
		t.did(history.Insert, "scrap_"+t.Node, fmt.Sprint(id), "")
		return err
	}
}

// partly runs do in a savepoint and rolls it back: neither its rows nor its journal
// entries may appear anywhere.
func partly(do body) body {
	return func(ctx context.Context, t *transaction) error {
		if _, err := t.exec(ctx, "savepoint part"); err != nil {
			return err
		}
		if err := t.journal(ctx, 1000, 1003); err != nil {
			return err
		}
		if err := do(ctx, t); err != nil {
			return err
		}
		t.Operations = nil
		_, err := t.exec(ctx, "rollback to savepoint part")
		return err
	}
}

// wholly runs do and rolls the transaction back.
func wholly(do body) body {
	return func(ctx context.Context, t *transaction) error {
		err := do(ctx, t)
		t.Operations = nil
		if err == nil {
			err = errRollback
		}
		return err
	}
}

// both runs two bodies, one after the other.
func both(first, second body) body {
	return func(ctx context.Context, t *transaction) error {
		if err := first(ctx, t); err != nil {
			return err
		}
		return second(ctx, t)
	}
}
