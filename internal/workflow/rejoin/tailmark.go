package rejoin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/internal/data/carry/tail"
	"healer/internal/rules/term"
	"healer/internal/sql/db"
	"healer/postgres"
	"healer/topology"
)

// tailMark records the decision about a tail: the transactions in the span are saved and discarded, and earlier ones are kept.
// It is stored on the deposed node itself, the only node that every rejoin can read.
type tailMark struct {
	tail.Span
	// undone is set once the changes in the span have been reverted on the node.
	undone bool
}

const (
	tailFormat = "%x:%x:%s"
	tailSaved  = "saved"
	tailUndone = "undone"
)

func (m tailMark) leavesOut() bool { return m.From < m.Until }

func (m tailMark) name(prefix string) string {
	state := tailSaved
	if m.undone {
		state = tailUndone
	}
	return prefix + fmt.Sprintf(tailFormat, uint64(m.From), uint64(m.Until), state)
}

// onTailMarks runs a statement on the node. sql builds the statement from the name prefix of the node's tail marks, the records
// on a deposed primary of which unsent transactions are left out.
func (r *Run) onTailMarks(ctx context.Context, node string, sql func(prefix string) string) (db.Rows, error) {
	conn, err := r.Session(ctx, node)
	if err != nil {
		return nil, err
	}
	defer postgres.Hangup(conn)
	results, err := conn.Exec(ctx, sql(term.TailsOf(r.Servers[node].Database(), node))).ReadAll()
	if err != nil {
		return nil, postgres.Wrap(node, err)
	}
	return results[len(results)-1].Rows, nil
}

// tailMarks returns the node's tail marks, oldest first. There are several if a reader has been down during several changes of
// primary.
func (r *Run) tailMarks(ctx context.Context, node string) (out []tailMark, _ error) {
	rows, err := r.onTailMarks(ctx, node, func(prefix string) string {
		return fmt.Sprintf("SELECT pg_catalog.substr(roname, pg_catalog.length(%[1]s) + 1) FROM pg_catalog.pg_replication_origin WHERE pg_catalog.starts_with(roname, %[1]s)",
			db.QuoteLiteral(prefix))
	})
	for _, row := range rows {
		var from, until uint64
		var state string
		if _, err := fmt.Sscanf(string(row[0]), tailFormat, &from, &until, &state); err == nil {
			out = append(out, tailMark{tail.Span{From: topology.LSN(from), Until: topology.LSN(until)}, state == tailUndone})
		}
	}
	slices.SortFunc(out, func(a, b tailMark) int { return cmp.Compare(a.Until, b.Until) })
	return out, err
}

// replaceTailMarks removes some marks and makes others, in one transaction.
func (r *Run) replaceTailMarks(ctx context.Context, node string, removed []tailMark, made ...tailMark) error {
	_, err := r.onTailMarks(ctx, node, func(prefix string) string {
		sql := []string{"SET synchronous_commit = local"}
		for _, m := range removed {
			sql = append(sql, "SELECT pg_catalog.pg_replication_origin_drop(roname) FROM pg_catalog.pg_replication_origin WHERE roname = "+db.QuoteLiteral(m.name(prefix)))
		}
		for _, m := range made {
			sql = append(sql, "SELECT pg_catalog.pg_replication_origin_create("+db.QuoteLiteral(m.name(prefix))+")")
		}
		return strings.Join(sql, "; ")
	})
	return err
}

// tailsPassed reports whether no node has a tail left to pass after a comparison of these. One that is being rebuilt
// needs no mark, because it begins at its source's progress, and no comparison follows that would remove them.
func tailsPassed(compared []string, obs topology.Observation) bool {
	return !slices.ContainsFunc(obs.Names(), func(node string) bool {
		return !slices.Contains(compared, node) && !obs.Barred(node, topology.BarRebuild)
	})
}

// forgetTails removes the tail marks after a comparison, unless a node may still need them.
func (r *Run) forgetTails(ctx context.Context, nodes []string, obs topology.Observation) error {
	if r.Terms == nil || !tailsPassed(nodes, obs) {
		return nil
	}
	for _, node := range nodes {
		marks, err := r.tailMarks(ctx, node)
		if err == nil && len(marks) > 0 {
			err = r.replaceTailMarks(ctx, node, marks)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
