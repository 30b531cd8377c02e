package delivery

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/history"
	"healer/internal/data/server/wal"
	"healer/internal/mesh"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/subtables"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	// mostChanges is how many are read of a stretch. What was skipped lies at its beginning.
	mostChanges = 200_000
	// latestXIDs is among how many transactions of the subscriber a commit is looked for first.
	latestXIDs = 50_000
)

// change is one of a row. It has no key if its table has none, or was truncated.
type change struct {
	table   topology.TableName
	columns []string
	key     keyset.Key
	inserts bool
}

// stretch has the changes of the node's own transactions in a part of its WAL, by their commit timestamps.
type stretch struct {
	commits map[int64][]change
	// cut is set if there are more.
	cut bool
}

// add takes in a later stretch, as long as fewer than mostChanges are held.
func (s *stretch) add(later stretch) {
	if len(s.commits) == 0 {
		*s = later
		return
	}
	held := 0
	for _, changes := range s.commits {
		held += len(changes)
	}
	s.cut = s.cut || later.cut || held >= mostChanges
	if held < mostChanges {
		maps.Copy(s.commits, later.commits)
	}
}

// suspects are tables that may lack changes; true if a row is known to differ.
type suspects map[topology.TableName]bool

// tables returns those that are changed.
func (s stretch) tables() suspects {
	out := suspects{}
	for _, changes := range s.commits {
		for _, c := range changes {
			out[c.table] = false
		}
	}
	return out
}

// unapplied returns the transactions that the node has committed between two positions, and the subscriber has not. An apply
// worker commits with the provider's timestamp.
func (w *Watch) unapplied(ctx context.Context, g *mesh.Group, subscriber string, from, to topology.LSN) (stretch, error) {
	s, err := w.readStretch(ctx, g, from, to)
	if errors.Is(err, history.ErrNoSlot) || errors.Is(err, history.ErrNoPublication) {
		return stretch{}, nil
	}
	if err == nil {
		err = s.dropApplied(ctx, g, subscriber)
	}
	return s, err
}

// skipped returns the tables in which the subscriber misses such transactions. An apply worker commits nothing where it finds
// no row, so the rows decide.
func (w *Watch) skipped(ctx context.Context, g *mesh.Group, link engine.Pair, s stretch, barrier mesh.Barrier) (suspects, error) {
	replicas, err := w.o.Replicas(ctx, link.To, link.From)
	if err != nil {
		return nil, err
	}
	sent, alike := map[topology.TableName]engine.Replica{}, sentAlike(g, link)
	for _, r := range replicas {
		if !mesh.OmitsRows(r.Omits) && (alike || r.Filter == "" && len(r.Omits) == 0) {
			sent[r.TableName] = r
		}
	}
	tables, err := s.differing(ctx, g, rowsync.Mode{Permit: w.o.Permit(), Options: rowsync.Options{Winner: rowsync.ByEvidence{Strict: true}, Barrier: barrier}}, link, sent)
	if len(tables) > 0 && s.cut {
		proven := slices.Contains(slices.Collect(maps.Values(tables)), true)
		for t := range sent {
			tables[t] = proven
		}
	}
	return tables, err
}

// sentAlike reports whether all subscribers of the link's provider have the same publications. The history is read with those of
// all, so only then does it have no change that the link holds back on purpose.
func sentAlike(g *mesh.Group, link engine.Pair) bool {
	own, _ := subtables.Native(g, link)
	return !slices.ContainsFunc(g.Nodes, func(n topology.NodeState) bool {
		other, reads := n.From(link.From)
		return reads && !slices.Equal(slices.Sorted(slices.Values(other.Publications)), slices.Sorted(slices.Values(own.Publications)))
	})
}

func (w *Watch) readStretch(ctx context.Context, g *mesh.Group, from, to topology.LSN) (s stretch, _ error) {
	conn, err := g.Session(ctx, w.node)
	if err != nil {
		return s, err
	}
	defer postgres.Hangup(conn)
	if err := db.Configure(ctx, conn, db.TextSettings()); err != nil {
		return s, err
	}
	log, err := w.o.History(ctx, from)
	if err != nil {
		return s, err
	}
	defer func() { _ = log.Stream.Close(context.WithoutCancel(ctx)) }() // the socket is closed whatever the error
	s.commits = map[int64][]change{}
	names, read := namer{catalog: wal.NewCatalog(log.Stream, conn)}, 0
	for c, err := range wal.NewReader(log.Stream).Changes(ctx) {
		s.cut = read == mostChanges
		if err != nil || s.cut || c.Tx.CommitLSN >= to {
			return s, err
		}
		if c.Tx.Origin != "" || c.Kind == wal.MsgBegin || c.Kind == wal.MsgCommit {
			continue
		}
		changes, err := names.of(ctx, c)
		if err != nil {
			return s, err
		}
		s.commits[c.Tx.Time], read = append(s.commits[c.Tx.Time], changes...), read+1
	}
	return s, nil
}

// namer names the rows of changes.
type namer struct {
	catalog  *wal.Catalog
	bindings wal.PerRelation[*wal.Binding]
}

func (n *namer) of(ctx context.Context, c *wal.Change) (out []change, err error) {
	if c.Kind == wal.MsgTruncate {
		for _, rel := range c.Truncated {
			out = append(out, change{table: rel.Table})
		}
		return out, nil
	}
	b, known := n.bindings.Of(c.Rel)
	if !known {
		_, *b, err = n.catalog.Bind(ctx, c.Rel)
		if err != nil {
			return nil, err
		}
	}
	if *b == nil || (*b).Key == nil {
		return []change{{table: c.Rel.Table, inserts: c.Kind == wal.MsgInsert}}, nil
	}
	for _, row := range []wal.Tuple{c.Old, c.New} {
		if key, whole := (*b).KeyOf(row); whole {
			out = append(out, change{(*b).Tab.Name, (*b).KeyColumns(), key, c.Kind == wal.MsgInsert})
		}
	}
	return out, nil
}

// dropApplied drops the transactions that the node has committed too.
func (s stretch) dropApplied(ctx context.Context, g *mesh.Group, node string) error {
	if len(s.commits) == 0 {
		return nil
	}
	conn, err := g.Session(ctx, node)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn)
	if err := s.dropAmong(ctx, conn, latestXIDs); err != nil || len(s.commits) == 0 {
		return err
	}
	return s.dropAmong(ctx, conn, db.NearXIDs)
}

func (s stretch) dropAmong(ctx context.Context, conn *pgconn.PgConn, xids int64) error {
	var times []string
	for at := range s.commits {
		times = append(times, db.Timestamp(at))
	}
	rows, err := db.WritesAt(ctx, conn, times, xids)
	for _, r := range rows {
		at, unread := strconv.ParseInt(string(r[0]), 10, 64)
		err = errors.Join(err, unread)
		if unread == nil {
			delete(s.commits, at)
		}
	}
	return err
}

// differing returns those of the tables in which a changed row is not the same at both ends of the link, or has no key. The row
// may have left a table's filter since.
func (s stretch) differing(ctx context.Context, g *mesh.Group, mode rowsync.Mode, link engine.Pair, tables map[topology.TableName]engine.Replica) (suspects, error) {
	out, sets, seen := suspects{}, map[topology.TableName]bykey.RowSet{}, map[[2]string]bool{}
	for _, changes := range s.commits {
		for _, c := range changes {
			r, replicated := tables[c.table]
			set, id := sets[c.table], [2]string{c.table.String(), c.key.ID()}
			switch {
			case !replicated || seen[id]:
			case len(r.Omits) > 0 && !c.inserts: // the subscriber may have truncated the row on purpose
			case c.key == nil || set.Keys != nil && !slices.Equal(set.KeyColumns, c.columns):
				out[c.table] = false
			default:
				sets[c.table], seen[id] = bykey.RowSet{Table: c.table, KeyColumns: c.columns, Columns: r.Columns, Keys: append(set.Keys, c.key)}, true
			}
		}
	}
	if len(sets) == 0 {
		return out, nil
	}
	mode.Found = func(set bykey.RowSet, row bykey.Divergence) {
		if row.State == bykey.RowDiffers {
			out[set.Table] = tables[set.Table].Filter == ""
		}
	}
	on := func(topology.TableName) []string { return []string{link.From, link.To} }
	if _, err := rowsync.Run(ctx, g, rowsync.Rows(on, slices.Collect(maps.Values(sets))...), mode); err != nil {
		return nil, err
	}
	return out, nil
}
