package access

import (
	"context"
	"slices"
	"time"

	"healer/internal/codes"
	"healer/postgres"
	"healer/topology"
)

// Querier runs queries on a server. *postgres.Server satisfies it.
type Querier interface {
	JSON(ctx context.Context, into any, sql string, args ...any) error
}

// CodeSessionsRemain is the code of the fault for sessions that have to end, but that Healer's role may not terminate.
const CodeSessionsRemain = "sessions_remain"

// sparedLimit is how long a session that Healer may not terminate gets to finish its transaction.
const sparedLimit = time.Second

// hiddenSQL selects the transactions that have a commit record and still count as running. A commit gets its timestamp before it
// is flushed, so this includes those that have not begun to wait for a standby yet.
const hiddenSQL = `SELECT coalesce(jsonb_agg(id::text::bigint), '[]') FROM (
	SELECT backend_xid AS id, wait_event FROM pg_stat_activity WHERE datname = current_database() AND backend_xid IS NOT NULL
	UNION ALL SELECT transaction, NULL FROM pg_prepared_xacts WHERE database = current_database()) running
WHERE CASE WHEN current_setting('track_commit_timestamp')::boolean THEN pg_xact_commit_timestamp(id) IS NOT NULL ELSE wait_event = 'SyncRep' END`

// HiddenCommits returns the IDs of the transactions that are committed, and so are sent to subscribers, but that no session on the
// server sees yet. A commit stays hidden for as long as it waits for confirmation.
func HiddenCommits(ctx context.Context, s Querier) (xids []uint32, err error) {
	err = s.JSON(ctx, &xids, hiddenSQL)
	return xids, err
}

// StillHidden returns those of the transactions that are still among the HiddenCommits.
func StillHidden(ctx context.Context, s Querier, xids []uint32) ([]uint32, error) {
	if len(xids) == 0 {
		return nil, nil
	}
	now, err := HiddenCommits(ctx, s)
	return slices.DeleteFunc(now, func(xid uint32) bool { return !slices.Contains(xids, xid) }), err
}

// QuorumReceived returns the LSN up to which the needed number of the listed standbys have received the server's WAL. It is 0 if
// too few of them are connected.
func QuorumReceived(ctx context.Context, s Querier, needed int) (lsn topology.LSN, err error) {
	err = s.JSON(ctx, &lsn, `SELECT to_jsonb(coalesce((SELECT write_lsn FROM pg_stat_replication WHERE sync_priority > 0
		ORDER BY write_lsn DESC NULLS LAST OFFSET $1::int - 1 LIMIT 1), '0/0'))`, needed)
	return lsn, err
}

// EndWriters is EndTransactions for every transaction of a client that has written and is not finished. Afterwards no client is
// left that could be told of a commit which was in the WAL before the call.
func EndWriters(ctx context.Context, s Querier, node string) error {
	var xids []uint32
	err := s.JSON(ctx, &xids, `SELECT coalesce(jsonb_agg(backend_xid::text::bigint), '[]') FROM (`+clientsSQL+`) clients WHERE backend_xid IS NOT NULL`)
	if err != nil {
		return err
	}
	return EndTransactions(ctx, s, node, xids)
}

// endTransactionsSQL signals the sessions of the transactions $1. A session in COMMIT PREPARED does not show its transaction's ID.
const endTransactionsSQL = `SELECT jsonb_build_object('left', count(*), 'spared', jsonb_agg(pid ORDER BY pid) FILTER (WHERE signalled IS NULL))
FROM (SELECT pid, CASE WHEN ` + mayEnd + ` THEN pg_terminate_backend(pid) END AS signalled FROM (` + clientsSQL + `) clients
	WHERE backend_xid::text::bigint = ANY ($1::bigint[])
		OR backend_xid IS NULL AND (wait_event = 'SyncRep' OR state = 'active' AND query ~* '^\s*commit\s+prepared') OFFSET 0) writers`

// EndTransactions terminates the clients' sessions that run these transactions, and waits until they are gone. A commit that was
// waiting for confirmation becomes visible, and its client sees a broken connection. If Healer's role may not terminate one of
// the sessions, the error names it.
func EndTransactions(ctx context.Context, s Querier, node string, xids []uint32) error {
	for began := time.Now(); ; {
		var got struct {
			Left   int   `json:"left"`
			Spared []int `json:"spared"`
		}
		err := s.JSON(ctx, &got, endTransactionsSQL, xids)
		if err != nil || got.Left == 0 {
			return err
		}
		if len(got.Spared) > 0 && time.Since(began) > sparedLimit {
			return codes.New(CodeSessionsRemain).On(node).
				Remedyf("on %s, as a superuser, for each of them: SELECT pg_terminate_backend(%d)",
					node, got.Spared[0]).
				Errorf("the sessions with PIDs %v must be terminated, because no other node can confirm their writes "+
					"(synchronous replication), but Healer's role may not terminate them", got.Spared)
		}
		if err := postgres.Pause(ctx, poll); err != nil {
			return err
		}
	}
}
