package linkheal

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/postgres"
	"healer/topology"
)

// searchedTransactions is how many transactions are searched for an outdated table definition. The apply worker need not be
// failing at the first.
const searchedTransactions = 1000

// presentSQL reports whether table $1 is still called $2.$3, and has the columns $4 with the types $5.
const presentSQL = `SELECT EXISTS (
	SELECT FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace WHERE c.oid = $1::oid AND nspname = $2 AND relname = $3)
AND NOT EXISTS (
	SELECT FROM unnest($4::text[], $5::oid[]) w(name, type) WHERE NOT EXISTS (
		SELECT FROM pg_catalog.pg_attribute WHERE attrelid = $1::oid AND attname = w.name AND atttypid = w.type))`

// unmatchedSQL reports whether a table's rows are matched by all their columns although one has a type without an equality
// operator. If the table no longer has REPLICA IDENTITY FULL, a migration has given it a key since the change was made.
const unmatchedSQL = `SELECT EXISTS (
	SELECT FROM pg_catalog.pg_class c JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 JOIN pg_catalog.pg_type t ON t.oid = a.atttypid
	WHERE c.oid = $1::oid AND (c.relreplident <> 'f' OR NOT EXISTS (SELECT FROM pg_catalog.pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate))
		AND ARRAY[t.oid, t.typelem, t.typbasetype] && '{json,jsonpath,xml,point,lseg,path,box,polygon,line,circle}'::pg_catalog.regtype[]::oid[])`

// Outdated reports whether a link has stopped at changes that only Healer can apply. Most were written under a table
// definition that no node has any more. A migration that is rolled back leaves such changes behind, and so does one that is
// run on each node by hand.
func Outdated(f topology.Flow) bool {
	return f.State.Stopped() && f.Cause.Kind == topology.CauseSchema && f.Cause.LSN != 0
}

// outdated looks for the first change that a subscription has yet to apply, and whose table the provider has altered since.
func (r *Resolver) outdated(ctx context.Context, obs topology.Observation, node string, sub topology.Subscription) (topology.Cause, error) {
	conn, err := r.nodes.Session(ctx, sub.Provider)
	if err != nil {
		return topology.Cause{}, err
	}
	defer postgres.Hangup(conn)
	from, err := r.engine.Progress(ctx, node, sub.Origin, false)
	if err != nil {
		return topology.Cause{}, err
	}
	provider, _ := obs.Node(sub.Provider)
	stream, err := r.NextUntil(ctx, node, sub, from, provider.Flushed)
	if err != nil {
		return topology.Cause{}, postgres.Wrap(sub.Provider, err)
	}
	defer func() { _ = stream.Close(context.WithoutCancel(ctx)) }()
	var asked, matched wal.PerRelation[struct{}]
	transactions := 0
	for c, err := range wal.NewReader(stream).Changes(ctx) {
		switch {
		case err != nil, transactions == searchedTransactions:
			return topology.Cause{}, err
		case c.Tx.Origin != "":
			continue
		case c.Kind == wal.MsgCommit:
			transactions++
		}
		for _, rel := range append(slices.Clone(c.Truncated), c.Rel) {
			if rel == nil {
				continue
			}
			if _, known := asked.Of(rel); known {
				continue
			}
			if present, err := hasShape(ctx, conn, rel); err != nil || !present {
				return outdatedCause(sub.Provider, rel.Table, c.Tx.CommitLSN), err
			}
		}
		if c.Kind != wal.MsgUpdate && c.Kind != wal.MsgDelete || c.Rel.Identity != 'f' {
			continue
		}
		if _, known := matched.Of(c.Rel); !known {
			if cause, err := unmatched(ctx, conn, c); err != nil || cause.Kind != "" {
				return cause, err
			}
		}
	}
	return topology.Cause{}, nil
}

func hasShape(ctx context.Context, conn *pgconn.PgConn, rel *wal.Relation) (bool, error) {
	got, err := db.Query(ctx, conn, presentSQL, fmt.Append(nil, rel.ID), []byte(rel.Table.Schema), []byte(rel.Table.Name), db.TextArray(rel.Names()), wal.TypeArray(rel))
	return err == nil && db.IsTrue(got[0][0]), err
}

// unmatched returns a cause if an apply worker cannot search for the row of a change. Healer can, because it compares the
// values as text.
func unmatched(ctx context.Context, conn *pgconn.PgConn, c *wal.Change) (topology.Cause, error) {
	got, err := db.Query(ctx, conn, unmatchedSQL, fmt.Append(nil, c.Rel.ID))
	if err != nil || !db.IsTrue(got[0][0]) {
		return topology.Cause{}, err
	}
	return topology.Cause{
		Kind: topology.CauseSchema, Table: c.Rel.Table.String(), LSN: c.Tx.CommitLSN, Remedy: "healer schema sync --dry-run; then give the table a primary key",
		Detail: fmt.Sprintf("the apply worker cannot look up rows of table %s: it has no primary key, "+
			"and has a column whose type has no equality operator, such as json", c.Rel.Table),
	}, nil
}

func outdatedCause(provider string, table topology.TableName, at topology.LSN) topology.Cause {
	return topology.Cause{
		Kind: topology.CauseSchema, Table: table.String(), LSN: at, Remedy: "healer schema sync --dry-run",
		Detail: fmt.Sprintf("%s altered or dropped table %s before the subscriber had applied all earlier changes to it", provider, table),
	}
}
