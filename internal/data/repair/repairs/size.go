package repairs

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"healer/internal/data/repair/repairs/permit"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// scope identifies what a limit or hold applies to: a table in the plans about one node or, if node is empty, a table in
// continuous and scheduled repair.
type scope struct {
	node  string
	table topology.TableName
}

// tally counts the rows of a table that an agent has replaced, across all batches, attempts and rounds.
type tally struct {
	replaced int64
	// tableRows is the highest row count seen for the table.
	tableRows int64
	since     time.Time
	last      *Repair
}

// driftWindow is how long the rounds of continuous repair count towards the same limit. If the count were never reset,
// ordinary conflicts would eventually exceed any limit.
const driftWindow = time.Hour

// tally returns the count that the repair adds to. The caller holds the gate's lock.
func (r *Repair) tally(of scope) *tally {
	t := r.gate.tallies[of]
	if t == nil || t.last.purpose.Recovery != r.purpose.Recovery || of.node == "" && t.last != r && time.Since(t.since) > driftWindow {
		t = &tally{since: time.Now()}
		r.gate.tallies[of] = t
	}
	t.last = r
	return t
}

// countAhead is the factor by which more rows are counted than needed, so that most batches need not count again.
const countAhead = 8

// count returns a lower bound for the table's row count, on whichever of the written nodes has the most rows. all is true if
// the count is exact. The planner's statistics are not used, because they are wrong after a purge or a load, just when it
// matters.
func (g *Gate) count(ctx context.Context, req permit.Request) (rows int64, all bool, err error) {
	limit := countAhead * req.Needs()
	for _, node := range req.Nodes {
		n, err := countRows(ctx, g.servers[node], req.Table, limit)
		if err != nil {
			return 0, false, postgres.Wrap(node, fmt.Errorf("cannot count the rows of %s: %w", req.Table, err))
		}
		rows = max(rows, n)
		if rows == limit {
			break
		}
	}
	return rows, rows < limit, nil
}

func countRows(ctx context.Context, server *postgres.Server, table topology.TableName, limit int64) (int64, error) {
	conn, err := server.Session(ctx)
	if err != nil {
		return 0, err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	// Set a lock timeout: DDL may be waiting for the repair's own locks, and this session would queue behind the DDL.
	results, err := conn.Exec(ctx, fmt.Sprintf("SET lock_timeout = '5s'; SELECT pg_catalog.count(*) FROM (SELECT FROM %s LIMIT %d) t",
		schema.QuoteTable(table), limit)).ReadAll()
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(string(results[len(results)-1].Rows[0][0]), 10, 64)
}
