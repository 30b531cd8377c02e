package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"healer/events"
	"healer/internal/bench/bench"
	"healer/internal/lab/localpg"
)

// rowsPerTransaction is the size of the lost node's transactions: seven new rows, and an update of one of them.
const rowsPerTransaction = 8

// perRun is how many ids are reserved for each run.
const perRun = 10_000_000

// round is the result of one run.
type round struct {
	lost string
	// detected and total count from the kill.
	detected, total time.Duration
	verified        events.Verified
}

// String says where the time went.
func (r round) String() string {
	return fmt.Sprintf("%d ms; detected after %d, the steps took %d: %v",
		r.total.Milliseconds(), r.detected.Milliseconds(), r.verified.DurationMS, r.verified.PhasesMS)
}

// round makes a gap, kills a node, waits until the survivors are healed, and compares
// their rows.
func (c *cluster) round(ctx context.Context, n int) (round, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	names := c.Mesh.Names()
	r := round{lost: names[n%len(names)]}
	survivors := bench.Others(names, r.lost)
	// Each survivor is the laggard in its turn.
	laggard := survivors[(n/len(names))%len(survivors)]
	if err := c.gap(ctx, n, r.lost, laggard); err != nil {
		return r, fmt.Errorf("making the gap: %w", err)
	}
	killed, err := c.kill(ctx, r.lost)
	if err != nil {
		return r, err
	}
	// The laggard's connection ends with the killed server.
	c.Mesh.Link(r.lost, laggard).Sever()
	if err := c.heal(); err != nil {
		return r, err
	}
	if err := c.watch(ctx, &r, killed); err != nil {
		return r, err
	}
	if applied := r.verified.TransactionsRecovered; applied != int64(c.transactions) {
		return r, fmt.Errorf("%d transactions were applied, not %d", applied, c.transactions)
	}
	return r, c.equal(ctx, n, "item::text || pg_xact_commit_timestamp(xmin)::text", survivors)
}

// gap lets the lost node write transactions that the laggard does not get and the other
// survivors do.
func (c *cluster) gap(ctx context.Context, n int, lost, laggard string) error {
	c.Mesh.Link(lost, laggard).Cut()
	first := int64(n) * perRun
	sql := fmt.Sprintf(`do $$ begin
		perform set_config('synchronous_commit', 'off', false); -- making the gap is not measured
		for t in 0..%[1]d - 1 loop
			insert into item select %[2]d + t * 7 + i, %[3]d, i, md5(i::text || t) from generate_series(1, 7) i;
			update item set n = n + 1, pad = md5(pad) where id = %[2]d + t * 7 + 1;
			commit;
		end loop;
	end $$`, c.transactions, first, n)
	if _, err := c.Mesh.Node(lost).Exec(ctx, sql); err != nil {
		return err
	}
	if err := c.Mesh.WaitCaughtUp(ctx, bench.Others(c.Mesh.Names(), laggard)...); err != nil {
		return err
	}
	got, err := localpg.Value[int64](ctx, c.Mesh.Node(laggard), `select count(*) from `+rowsOf(n))
	if err == nil && got != 0 {
		err = fmt.Errorf("%s has %d rows that it should lack", laggard, got)
	}
	return err
}

// rowsOf is a FROM clause with the rows of run n.
func rowsOf(n int) string {
	return fmt.Sprintf("item where id between %d and %d", n*perRun, (n+1)*perRun-1)
}

// watch waits for the events and takes the times from them.
func (c *cluster) watch(ctx context.Context, r *round, killed time.Time) error {
	failed, err := c.seen.await(ctx, killed, events.NodeFailed, r.lost)
	if err != nil {
		return err
	}
	verified, err := c.seen.await(ctx, killed, events.RecoveryVerified, r.lost)
	if err != nil {
		return err
	}
	r.detected = failed.event.Time.Sub(killed) // agents and bench share this machine's clock
	r.total = verified.at.Sub(killed)
	return json.Unmarshal(verified.event.Data, &r.verified)
}

// equal compares an expression over rowsOf(n) on the survivors.
func (c *cluster) equal(ctx context.Context, n int, expr string, survivors []string) error {
	digest := `select count(*) || ' ' || coalesce(sum(hashtextextended(` + expr + `, 0)), 0) from ` + rowsOf(n)
	var errs []error
	var want string
	for i, s := range survivors {
		got, err := localpg.Value[string](ctx, c.Mesh.Node(s), digest)
		switch {
		case err != nil:
			errs = append(errs, err)
		case i == 0:
			want = got
		case got != want:
			errs = append(errs, fmt.Errorf("%s has %s, %s has %s", survivors[0], want, s, got))
		}
	}
	return errors.Join(errs...)
}
