package wallets

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/chaos/internal/session"
	"healer/chaos/workload"
)

const (
	// pace is the mean pause between two turns of a client.
	pace = 200 * time.Millisecond
	// turnLimit is how long a client waits for its server.
	turnLimit = 10 * time.Second
	// For each period, all clients pay into a new shared wallet, which the first on each node opens.
	period      = 3 * time.Second
	firstShared = 1_000_000
)

// These add an amount to the wallet with an id.
const (
	updateSQL = `update wallets.wallet set balance = balance + %d, written = now() where id = %d`
	upsertSQL = `insert into wallets.wallet as w (balance, id, written) values (%d, %d, now())
		on conflict (id) do update set balance = w.balance + excluded.balance, written = excluded.written`
)

// client writes on one node whenever that lets it. It asks no agent.
type client struct {
	app  *App
	node workload.Node
	dice *rand.Rand
}

func (c *client) run(ctx context.Context) {
	kept := session.Kept{On: c.node.On}
	kept.Repeat(ctx, func() time.Duration { return session.Pause(c.dice, pace) }, turnLimit, c.turn)
}

// turn makes one transaction. It may use any wallet that its node has, also one that others still lack.
func (c *client) turn(ctx context.Context, conn *pgx.Conn) error {
	const look = `select array(select id from wallets.wallet order by id),
		array(select id::text from wallets.ledger where node = any($1)),
		(select sum(id * balance) from wallets.wallet) = (select coalesce(sum(weight), 0) from wallets.ledger)`
	var wallets []int
	var arrived []string
	var whole bool
	began := time.Now()
	if err := conn.QueryRow(ctx, look, c.app.lost).Scan(&wallets, &arrived, &whole); err != nil {
		return err
	}
	c.app.witness(c.node.Name, began, whole, arrived)
	t, id := c.app.begin(c.node.Name)
	amounts, weight := c.draw(id, wallets), 0
	var statements []string
	for _, wallet := range slices.Sorted(maps.Keys(amounts)) { // in order, so that clients and apply workers do not deadlock
		sql := updateSQL
		if wallet == id || wallet >= firstShared {
			sql = upsertSQL
		}
		statements = append(statements, fmt.Sprintf(sql, amounts[wallet], wallet))
		t.Adds[strconv.Itoa(wallet)] = int64(amounts[wallet])
		weight += wallet * amounts[wallet]
	}
	return c.app.transact(ctx, conn, t, weight, statements)
}

// draw opens a new wallet, pays into the shared one, deposits or transfers.
func (c *client) draw(newWallet int, wallets []int) map[int]int {
	amount := 1 + c.dice.IntN(999)
	order := c.dice.Perm(len(wallets))
	switch percent := c.dice.IntN(100); {
	case percent < 3 || len(wallets) < 2:
		return map[int]int{newWallet: amount}
	case percent < 20:
		return map[int]int{firstShared + int(c.app.run.Since()/period): amount}
	case percent < 50:
		return map[int]int{wallets[order[0]]: amount}
	}
	return map[int]int{wallets[order[0]]: -amount, wallets[order[1]]: amount}
}
