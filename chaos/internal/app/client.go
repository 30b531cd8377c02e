package app

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/internal/ledger"
	"healer/chaos/internal/session"
	"healer/chaos/workload"
)

// fashion is how long all clients are after the same few keys. Then they move on, so that rows come to
// rest all through the run, and each keeps the traces of its last conflict.
const fashion = 500 * time.Millisecond

// client runs one transaction after the other on one node.
type client struct {
	app      *App
	node     workload.Node
	number   int
	dice     *rand.Rand
	sequence int64
}

// step is the body of a transaction. It returns the rows that it has written.
type step func(ctx context.Context, tx *pgx.Conn, token string) ([]ledger.Row, error)

func (c *client) run(ctx context.Context) {
	// After an error the session is given up, and with it statements that a release has outdated.
	kept := session.Kept{On: c.node.On}
	kept.Repeat(ctx, func() time.Duration { return pace }, opLimit, c.transact)
}

func (c *client) transact(ctx context.Context, conn *pgx.Conn) error {
	token := history.TransactionID(c.node.Name, c.number, c.sequence)
	c.sequence++
	if _, err := conn.Exec(ctx, `begin`); err != nil {
		return err
	}
	steps := []step{c.edit, c.edit, c.upsert, c.tag, c.publish}
	rows, err := steps[c.dice.IntN(len(steps))](ctx, conn, token)
	if err != nil {
		return err
	}
	commit := ledger.Attempt{Node: c.node.Name}
	err = c.app.run.Make(&commit, func() (history.Outcome, error) { return session.Commit(ctx, conn) })
	for _, row := range rows {
		c.app.writes.Add(Write{row, commit})
	}
	return err
}

// popular draws one of the n keys that are in fashion.
func (c *client) popular(n int) int { return int(c.app.run.Since()/fashion)*n + c.dice.IntN(n) }

// edit updates a product. The first one never goes out of fashion.
func (c *client) edit(ctx context.Context, tx *pgx.Conn, token string) ([]ledger.Row, error) {
	id := c.popular(4) % products
	if c.dice.IntN(5) == 0 {
		id = 0
	}
	done, err := tx.Exec(ctx, `update app.product set token = $2 where id = $1`, id, token)
	if err != nil || done.RowsAffected() == 0 {
		return nil, err
	}
	return []ledger.Row{{Table: product, Key: strconv.Itoa(id), Value: token}}, nil
}

func (c *client) upsert(ctx context.Context, tx *pgx.Conn, token string) ([]ledger.Row, error) {
	name := fmt.Sprintf("setting-%d", c.popular(3))
	_, err := tx.Exec(ctx, `insert into app.setting values ($1, $2) on conflict (name) do update set token = excluded.token`, name, token)
	return []ledger.Row{{Table: setting, Key: name, Value: token}}, err
}

// tag gets or creates a tag, votes for it, and labels a post with it.
func (c *client) tag(ctx context.Context, tx *pgx.Conn, token string) ([]ledger.Row, error) {
	slug, post, owner := fmt.Sprintf("tag-%d", c.popular(2)), c.dice.IntN(2), ""
	if c.app.rivals {
		owner = token
	}
	var id int64
	err := tx.QueryRow(ctx, `select id from app.tag where slug = $1`, slug).Scan(&id)
	if errors.Is(err, pgx.ErrNoRows) {
		err = tx.QueryRow(ctx, `insert into app.tag (slug, owner) values ($1, $2) returning id`, slug, owner).Scan(&id)
	}
	if err != nil {
		return nil, err
	}
	_, err = tx.Exec(ctx, `with v as (insert into app.vote values ($1, $2)) insert into app.label values ($3, $2) on conflict do nothing`, token, id, post)
	return []ledger.Row{
		{Table: tag, Key: slug, Value: slug},
		{Table: vote, Key: token, Value: slug},
		{Table: label, Key: fmt.Sprintf("%d/%s", post, slug), Value: slug},
	}, err
}

// publish adds an article, whatever its columns are called, and a review if the node has that table yet.
func (c *client) publish(ctx context.Context, tx *pgx.Conn, token string) ([]ledger.Row, error) {
	var table string
	var reviews bool
	if err := tx.QueryRow(ctx, `select (`+articleName+`), to_regclass('app.review') is not null`).Scan(&table, &reviews); err != nil {
		return nil, err
	}
	writes := []ledger.Row{{Table: article, Key: token, Value: token}}
	_, err := tx.Exec(ctx, `insert into `+table+` values ($1, $2)`, token, token)
	if err == nil && reviews {
		writes = append(writes, ledger.Row{Table: review, Key: token, Value: token})
		_, err = tx.Exec(ctx, `insert into app.review (token) values ($1)`, token)
	}
	return writes, err
}
