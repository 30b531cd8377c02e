package repairs

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"healer/internal/data/repair/repairs/permit"
	"healer/internal/data/server/schema"
	"healer/postgres"
	"healer/topology"
)

// scope is a table in the plans about a node or, without a node, in continuous and scheduled repair.
type scope struct {
	node  string
	table topology.TableName
}

// tally is how much of a table an agent has replaced, over all batches, attempts and rounds.
type tally struct {
	replaced int64
	// tableRows is the most that the table was seen to have.
	tableRows int64
	since     time.Time
	last      *Repair
}

// driftWindow is how long the rounds of continuous repair count as one. Without an end, ordinary
// conflicts would add up to any share of a table.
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

// countAhead is how many times more rows are counted than needed, so that few batches have to count.
const countAhead = 8

// count returns how many rows the table has at least, on the written node that has most; all is true if
// there are no more. Statistics would be wrong after a purge or a load, just when it matters.
func (g *Gate) count(ctx context.Context, req permit.Request) (rows int64, all bool, err error) {
	limit := countAhead * req.Needs()
	for _, node := range req.Nodes {
		n, err := countRows(ctx, g.servers[node], req.Table, limit)
		if err != nil {
			return 0, false, postgres.Wrap(node, fmt.Errorf("count the rows of %s: %w", req.Table, err))
		}
		if rows = max(rows, n); rows == limit {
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
	// DDL may be queued behind the repair's own locks, and this session behind the DDL.
	results, err := conn.Exec(ctx, fmt.Sprintf("SET lock_timeout = '5s'; SELECT pg_catalog.count(*) FROM (SELECT FROM %s LIMIT %d) t",
		schema.QuoteTable(table), limit)).ReadAll()
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(string(results[len(results)-1].Rows[0][0]), 10, 64)
}
