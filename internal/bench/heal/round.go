package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"healer/events"
	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localpg"
)

// rowsPerTransaction is the size of the lost node's transactions: seven new rows,
// and one of an earlier run changed.
const rowsPerTransaction = 8

// perRun is how many ids are reserved for each run.
const perRun = 10_000_000

// round is the result of one run.
type round struct {
	lost      string
	converged bool
	total     time.Duration
	phases    map[string]time.Duration
	// carried is the number of transactions that the recovery reports as applied.
	carried int64
}

// String describes a run in one line.
func (r round) String() string {
	parts := make([]string, 0, len(figures.Phases()))
	for _, n := range figures.Phases() {
		parts = append(parts, fmt.Sprintf("%s %d", n, r.phases[n].Milliseconds()))
	}
	return fmt.Sprintf("%d ms (%s)", r.total.Milliseconds(), strings.Join(parts, ", "))
}

// round makes a gap, kills a node, waits until the survivors are healed, and compares
// their rows.
func (c *cluster) round(ctx context.Context, n int) (round, error) {
	ctx, cancel := context.WithTimeout(ctx, c.opts.limit)
	defer cancel()
	names := c.Mesh.Names()
	r := round{lost: names[n%len(names)], phases: map[string]time.Duration{}}
	if c.opts.kill != "" {
		r.lost = c.opts.kill
	}
	survivors := bench.Others(names, r.lost)
	// Each survivor is the laggard in its turn.
	laggard := survivors[(n/len(names))%len(survivors)]
	transactions := (c.opts.rows + rowsPerTransaction - 1) / rowsPerTransaction
	if err := c.gap(ctx, n, r.lost, laggard, transactions); err != nil {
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
	if r.carried != int64(transactions) {
		return r, fmt.Errorf("%d transactions were applied, not %d", r.carried, transactions)
	}
	if err := c.equal(ctx, n, "r || pg_xact_commit_timestamp(xmin)::text", survivors); err != nil {
		return r, err
	}
	r.converged = true
	return r, nil
}

// gap lets the lost node write transactions that the laggard does not get and the other
// survivors do.
func (c *cluster) gap(ctx context.Context, n int, lost, laggard string, transactions int) error {
	c.Mesh.Link(lost, laggard).Cut()
	first := int64(n) * perRun
	sql := fmt.Sprintf(`do $$ declare tables text[] := '{%[4]s}'; tab text; begin
		perform set_config('synchronous_commit', 'off', false); -- making the gap is not measured
		for t in 0..%[1]d - 1 loop
			tab := tables[1 + t %% cardinality(tables)];
			execute 'insert into ' || tab || ' select %[2]d + $1 * 7 + i, %[3]d, i, md5(i::text || $1) from generate_series(1, 7) i' using t;
			execute 'update ' || tab || ' set n = n + 1, pad = md5(pad) where id = %[2]d + $1 * 7 + 1' using t;
			commit;
		end loop;
	end $$`, transactions, first, n, strings.Join(c.opts.written(), ","))
	if _, err := c.Mesh.Node(lost).Exec(ctx, sql); err != nil {
		return err
	}
	if err := c.Mesh.WaitCaughtUp(ctx, bench.Others(c.Mesh.Names(), laggard)...); err != nil {
		return err
	}
	got, err := localpg.Value[int64](ctx, c.Mesh.Node(laggard), `select count(*) from `+c.rowsOf(n))
	if err == nil && got != 0 {
		err = fmt.Errorf("%s has %d rows that it should lack", laggard, got)
	}
	return err
}

// rowsOf is a FROM clause with the rows of run n in all tables: r is the text of each, xmin its transaction.
func (c *cluster) rowsOf(n int) string {
	first := int64(n) * perRun
	var parts []string
	for _, table := range c.opts.written() {
		parts = append(parts, fmt.Sprintf("select '%[1]s' || i::text as r, xmin from %[1]s i where id between %d and %d", table, first, first+perRun-1))
	}
	return "(" + strings.Join(parts, " union all ") + ") as run"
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
	var v events.Verified
	if err := json.Unmarshal(verified.event.Data, &v); err != nil {
		return fmt.Errorf("data of %s: %w", verified.event.Kind(), err)
	}
	r.total, r.carried = verified.at.Sub(killed), v.TransactionsRecovered
	// Agents and bench share this machine's clock.
	steps := time.Duration(v.DurationMS) * time.Millisecond
	r.phases[figures.PhaseDetect] = failed.event.Time.Sub(killed)
	r.phases[figures.PhasePlan] = max(0, verified.event.Time.Sub(failed.event.Time)-steps)
	for kind, ms := range v.PhasesMS {
		r.phases[kind] = time.Duration(ms) * time.Millisecond
	}
	r.phases[figures.PhasePublish] = max(0, verified.at.Sub(verified.event.Time))
	return nil
}

// equal compares an expression over rowsOf(n) on the survivors.
func (c *cluster) equal(ctx context.Context, n int, expr string, survivors []string) error {
	digest := `select count(*) || ' ' || coalesce(sum(hashtextextended(` + expr + `, 0)), 0) from ` + c.rowsOf(n)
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
