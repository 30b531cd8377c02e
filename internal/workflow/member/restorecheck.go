package member

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/internal/codes"
	"healer/internal/mesh"
	"healer/internal/rules/restore"
	"healer/internal/sql/schema"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// stayInRecovery says how to start a restored server so that neither agents nor its own subscriptions change it.
const stayInRecovery = "start the server so that it stays in recovery: with recovery_target_action = pause, or with standby.signal and no primary_conninfo"

// Loss is what a restore would replace.
type Loss struct {
	// Resumed is set if an earlier run has saved the rows, and may have replaced some. The other fields are then empty.
	Resumed bool `json:"resumed"`
	// LastCommit is when the last transaction that the restored server has replayed was committed, if it knows.
	LastCommit time.Time `json:"last_commit,omitzero"`
	// ComparedWith is the most advanced of the other nodes. Tables are those whose rows differ from its.
	ComparedWith string      `json:"compared_with,omitempty"`
	Tables       []TableLoss `json:"tables,omitempty"`
	// Extensions are dropped.
	Extensions []string `json:"extensions,omitempty"`
}

// TableLoss has the number of rows of a table now and in the backup; nil where the table does not exist.
type TableLoss struct {
	Table    string `json:"table"`
	Now      *int64 `json:"rows_now"`
	Restored *int64 `json:"rows_restored"`
}

// Inspect refuses what cannot be restored, from the given observation. With survey it also reads all tables of two nodes, to say what
// would be lost. It changes nothing.
func (r *Restore) Inspect(ctx context.Context, seen topology.Observation, survey bool) (loss Loss, _ error) {
	r.seen = seen
	if err := r.check(ctx); err != nil {
		return loss, err
	}
	loss.Resumed = restore.Of(seen).Stage.Reached(restore.Saved)
	if loss.Resumed || !survey {
		return loss, nil
	}
	loss.ComparedWith = r.mostAdvanced().Name
	now, restored := r.Servers[loss.ComparedWith], r.Servers[r.Node]
	var g errgroup.Group
	var before, after map[topology.TableName]contents
	g.Go(func() (err error) {
		before, err = readContents(ctx, now)
		return err
	})
	g.Go(func() (err error) {
		after, err = readContents(ctx, restored)
		return err
	})
	err := g.Wait()
	if err != nil {
		return loss, err
	}
	loss.Tables = differing(before, after)
	loss.Extensions, err = laterExtensions(ctx, now, restored)
	if err != nil {
		return loss, err
	}
	return loss, restored.JSON(ctx, &loss.LastCommit, `SELECT coalesce(to_jsonb(pg_last_xact_replay_timestamp()), 'null')`)
}

func (r *Restore) check(ctx context.Context) error {
	if err := inOrder(ctx, r.checkNodes, r.checkRestored); err != nil || r.filled() {
		return err
	}
	return every(ctx, r.firstFilling(r.others()[0].Name).links, r.checkPrograms)
}

func (r *Restore) checkNodes(context.Context) error {
	if len(r.seen.Nodes) < 2 {
		return codes.New("no_source").On(r.Node).Remedy("to use a restored server on its own, run healer detach").
			Errorf("the cluster has no other node to restore")
	}
	for _, n := range r.seen.Nodes {
		switch {
		case !n.Reachable && n.Name == r.Node:
			return mesh.NodeUnreachable(n, stayInRecovery)
		case !n.Reachable:
			return mesh.NodeUnreachable(n, "check that the server is running and accepts the DSN, because its data must be replaced too; "+
				"or drop the node: healer node drop "+n.Name+" --dry-run")
		case n.Engine != "":
			return engine.Unsupported(n.Engine, "be restored by Healer", "recreate the other nodes from "+r.Node+" with "+n.Engine)
		case n.InRecovery && n.Name != r.Node:
			return codes.New(string(planner.InRecovery)).On(n.Name).
				Remedyf("promote it; or, if this is the server that you restored from the backup, run: "+
					"healer node restore %s --dry-run", n.Name).
				Errorf("the server is a standby (in recovery mode), so its data cannot be replaced")
		}
		for _, f := range n.Findings {
			if f.Blocking && f.Code != string(planner.InRecovery) {
				return codes.New(string(planner.NodeNotReady)).On(n.Name).Remedy(f.Remedy).
					Errorf("the restore cannot begin, because this node has a problem: %s (%s)", f.Detail, f.Code)
			}
		}
	}
	return mesh.New(r.Engine, r.Servers).Group(r.seen).UnknownProvider()
}

// recoverySQL selects what has happened to a server since it was restored. An origin's local_lsn is where its last commit is in this
// server's WAL, and zero if it has made none since the server's last checkpoint before its start.
const recoverySQL = `SELECT jsonb_build_object(
	'streams', EXISTS (SELECT FROM pg_stat_wal_receiver),
	'replays', CASE WHEN pg_is_in_recovery() THEN pg_get_wal_replay_pause_state() <> 'paused'
		AND EXISTS (SELECT FROM pg_settings WHERE name ~ '^recovery_target(_lsn|_name|_time|_xid)?$' AND setting <> '') ELSE false END,
	'received', EXISTS (SELECT FROM pg_show_replication_origin_status() WHERE external_id ~ '^pg_' AND local_lsn > coalesce(pg_last_wal_replay_lsn(), '0/0')))`

// checkRestored refuses a server that is not as a backup has left it.
func (r *Restore) checkRestored(ctx context.Context) error {
	var is struct{ Streams, Replays, Received bool }
	if err := r.Servers[r.Node].JSON(ctx, &is, recoverySQL); err != nil {
		return err
	}
	const code, again = "not_restored", "restore the backup again, and " + stayInRecovery
	was, n := restore.Of(r.seen), r.source()
	switch {
	case is.Streams:
		return codes.New(code).On(r.Node).Remedy(again).
			Errorf("the server is a standby that streams from another server")
	case is.Replays:
		return codes.New(code).On(r.Node).Remedy("wait until its recovery has paused").
			Errorf("the server has not reached its recovery target yet")
	case n.InRecovery, was.Node == r.Node:
		return nil
	case was.Unfinished():
		return codes.New(restore.Code).On(r.Node).Remedyf("healer node restore %s", was.Node).
			Errorf("the restore from %s is not finished", was.Node)
	case r.incomplete(r.Node):
		return codes.New(code).On(r.Node).Remedy(again).
			Errorf("the node's rebuild was not finished, so its tables are incomplete")
	case r.Force:
		return nil
	case !r.apart():
		return codes.New(code).On(r.Node).Remedyf("%s; or use --force to copy its current data to all nodes", again).
			Errorf("the server is replicating with the other nodes: either it was not restored from a backup, " +
				"or agents have already readmitted it")
	case is.Received || r.seen.Barred(r.Node, topology.BarReadmit):
		return codes.New(code).On(r.Node).Remedyf("%s; or use --force to copy its current data to all nodes", again).
			Errorf("the server has received changes from the other nodes since it was restored")
	}
	return nil
}

// apart reports whether the other nodes do not replicate from the restored one, or must not.
func (r *Restore) apart() bool {
	w := planner.World{Observation: r.seen}
	return w.Fenced(r.Node) || w.Replaced(r.Node) || slices.ContainsFunc(r.others(), func(n topology.NodeState) bool {
		_, feeds := r.source().Slot(topology.SlotMesh, n.Name, "")
		return !feeds
	})
}

// checkPrograms wants a pg_dump that can read all nodes.
func (r *Restore) checkPrograms(ctx context.Context) (err error) {
	newest := slices.MaxFunc(r.seen.Nodes, func(a, b topology.NodeState) int { return a.Version - b.Version }).Version / 10000
	bin, err := findDump(ctx, r.Fill.Bin, newest)
	if f, is := errors.AsType[*topology.Fault](err); is {
		f.Hint = fmt.Sprintf("use --pg-bin to name a directory with pg_dump %d or newer", newest)
		return f
	}
	r.Fill.Bin = bin
	return err
}

// contents sums a table's rows up.
type contents struct {
	Rows int64
	Hash string
}

// storedTablesSQL selects the application's tables that have rows of their own, and that Healer may read.
const storedTablesSQL = presentSQL + ` AND c.oid >= 16384 AND c.relkind = 'r' AND c.relpersistence = 'p' AND NOT ` + ofExtension + ` AND NOT ` + ofHealer + `
	AND has_table_privilege(c.oid, 'SELECT') AND has_schema_privilege(n.oid, 'USAGE')`

// contentsSQL uses format, which calls no cast that a table's owner could have defined.
const contentsSQL = `SELECT jsonb_build_object('rows', count(*), 'hash', sum(hashtextextended(format('%s', ROW(t.*)), 0))::text) FROM ONLY `

func readContents(ctx context.Context, s *postgres.Server) (map[topology.TableName]contents, error) {
	var tables []topology.TableName
	if err := s.JSON(ctx, &tables, storedTablesSQL); err != nil {
		return nil, err
	}
	all := map[topology.TableName]contents{}
	for _, t := range tables {
		var c contents
		err := s.Tx(ctx, []string{"statement_timeout = 0"}, func(tx postgres.Tx) error {
			return tx.QueryRow(ctx, contentsSQL+schema.QuoteTable(t)+" t").Scan(&c)
		})
		if err != nil {
			return nil, err
		}
		all[t] = c
	}
	return all, nil
}

func differing(now, restored map[topology.TableName]contents) (out []TableLoss) {
	rows := func(in map[topology.TableName]contents, t topology.TableName) *int64 {
		if c, exists := in[t]; exists {
			return &c.Rows
		}
		return nil
	}
	both := maps.Clone(now)
	maps.Copy(both, restored)
	for _, t := range slices.SortedFunc(maps.Keys(both), topology.TableName.Compare) {
		if l := (TableLoss{t.String(), rows(now, t), rows(restored, t)}); l.Now == nil || l.Restored == nil || now[t] != restored[t] {
			out = append(out, l)
		}
	}
	return out
}
