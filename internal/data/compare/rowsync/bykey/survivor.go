package bykey

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/compare/evidence"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Survivor is a peer during a comparison.
type Survivor struct {
	Node    string
	Conn    *pgconn.PgConn
	Names   map[string]string
	authors map[uint32]string
	// tables are those that it replicates; nil means all.
	tables  map[topology.TableName]bool
	Apart   bool
	far     bool
	history *evidence.History
	// byColumn lists the node's tables whose conflicts can be resolved by column.
	byColumn []topology.TableName
	// removing, if set, is called with the keys of rows before they are removed to unblock an apply worker; see Peer.Removing.
	removing func(ctx context.Context, rows RowSet) error
	// writingAs is the node under whose repair origin the session currently writes.
	writingAs string
	// prepared are the session's statements by their text.
	prepared map[string]*pgconn.StatementDescription
}

func openSurvivor(ctx context.Context, p Peer) (*Survivor, error) {
	s := &Survivor{Node: p.Node, Conn: p.Conn, Names: p.Authors, Apart: p.Apart, far: p.Far, removing: p.Removing, history: p.History}
	if p.Tables != nil {
		s.tables = make(map[topology.TableName]bool, len(p.Tables))
		for _, name := range p.Tables {
			s.tables[name] = true
		}
	}
	// Joins with a list of keys should use the index, whatever the statistics say.
	settings := append(db.WriterSettings(), db.Set("enable_hashjoin", "off"), db.Set("enable_mergejoin", "off"))
	got, err := db.AskAll(ctx, s.Conn, db.Configuring(s.Conn, settings), db.Statement{SQL: db.OriginsQuery})
	if err == nil {
		s.authors, err = db.ParseAuthors(got[1], s.Node, s.Names)
	}
	if err == nil {
		s.byColumn, err = s.evidenceNode().ByColumn(ctx)
	}
	if err != nil {
		return nil, s.Wrap(err)
	}
	return s, nil
}

// join opens the survivors, sorted by name, because decisions must not depend on the
// caller's order.
func (v *Verifier) join(ctx context.Context, peers []Peer) error {
	for _, p := range peers {
		if p.Gate != nil {
			v.gate = p.Gate
		}
	}
	opened := make([]*Survivor, len(peers))
	if err := parallel.Each(peers, func(i int, p Peer) (err error) {
		opened[i], err = openSurvivor(ctx, p)
		return err
	}); err != nil {
		return err
	}
	v.Survivors = slices.SortedFunc(slices.Values(opened), func(a, b *Survivor) int { return strings.Compare(a.Node, b.Node) })
	return nil
}

// Named returns the survivor with that name; nil if there is none.
func (v *Verifier) Named(node string) *Survivor {
	i := slices.IndexFunc(v.Survivors, func(s *Survivor) bool { return s.Node == node })
	if i < 0 {
		return nil
	}
	return v.Survivors[i]
}

func (s *Survivor) readAuthors(ctx context.Context) error {
	authors, err := db.ReadAuthors(ctx, s.Conn, s.Node, s.Names)
	if err != nil {
		return s.Wrap(err)
	}
	s.authors = authors
	return nil
}

// Wrap says where an error comes from.
func (s *Survivor) Wrap(err error) error { return &nodeError{node: s.Node, err: err} }

// NodeOf returns the node for which Wrap has made an error; empty for any other error.
func NodeOf(err error) string {
	if e, is := errors.AsType[*nodeError](err); is {
		return e.node
	}
	return ""
}

type nodeError struct {
	node string
	err  error
}

func (e *nodeError) Error() string { return fmt.Sprintf("on %s: %v", e.node, e.err) }

func (e *nodeError) Unwrap() error { return e.err }

// Open reads a table's definition on all survivors that replicate it; columns are the
// key.
func (v *Verifier) Open(ctx context.Context, name topology.TableName, columns []string) (*Compared, error) {
	defined, err := v.define(ctx, []topology.TableName{name})
	if err != nil {
		return nil, err
	}
	return v.open(name, columns, defined[0])
}

// define reads the definitions of tables on all survivors in parallel. The result is indexed by table, then by survivor.
func (v *Verifier) define(ctx context.Context, names []topology.TableName) ([][]*schema.Table, error) {
	out := make([][]*schema.Table, len(names))
	for i := range out {
		out[i] = make([]*schema.Table, len(v.Survivors))
	}
	return out, parallel.Each(v.Survivors, func(at int, s *Survivor) error {
		tables, err := schema.ReadTablesOften(ctx, s.Conn, names)
		if err != nil {
			return s.Wrap(err)
		}
		for i, tab := range tables {
			out[i][at] = tab
		}
		return nil
	})
}

// open is Open with the table's definition on each survivor.
func (v *Verifier) open(name topology.TableName, columns []string, defined []*schema.Table) (*Compared, error) {
	t := &Compared{Name: name, report: VerifyTable{Table: name.String()}}
	touched := v.Touched.Tables[name]
	t.Whole = touched != nil && touched.Whole
	stop := func(node, code, why, hint string) error {
		return codes.New(code).On(node).Remedy(hint).Errorf("table %s cannot be compared: %s", name, why)
	}
	for at, s := range v.Survivors {
		if s.tables != nil && !s.tables[name] {
			continue
		}
		tab := defined[at]
		if tab == nil {
			return nil, stop(s.Node, "table_missing", "it does not exist on this node", "create the table as it is on the other nodes")
		}
		key := tab.KeyOn(columns)
		if t.Whole {
			key = tab.RowOf(columns)
		}
		if key == nil {
			return nil, stop(s.Node, "key_differs", "its key or its columns are different on this node", "give the table the same primary key on every node")
		}
		t.On = append(t.On, &Replica{Survivor: s, Tab: tab, Key: key})
		t.Names = append(t.Names, s.Node)
	}
	t.Columns = commonColumns(t.On)
	if touched != nil && touched.Sent != nil {
		// Columns that the column list excludes differ between the nodes.
		t.Columns = slices.DeleteFunc(t.Columns, func(c string) bool { return !slices.Contains(touched.Sent, c) })
	}
	t.byColumn = v.mergesColumns(t)
	t.deltas = t.deltaColumns()
	return t, nil
}

// commonColumns returns, sorted, the columns that every replica stores.
func commonColumns(on []*Replica) []string {
	count := map[string]int{}
	for _, r := range on {
		for _, c := range r.Tab.Columns {
			if !c.Generated {
				count[c.Name]++
			}
		}
	}
	var out []string
	for name, n := range count {
		if n == len(on) {
			out = append(out, name)
		}
	}
	slices.Sort(out)
	return out
}

// rows reads the contents of the versions that were found on the replica, whose index is at. It skips rows that have changed
// since; the next round compares them again.
func (r *Replica) rows(ctx context.Context, columns []string, at int, all []*Suspect, yield func(i int, values [][]byte) error) error {
	err := schema.ReadRows(ctx, r.Conn, r.Tab, r.Key, keysOf(all), columns, func(i int, xmin string, values [][]byte) error {
		if xmin != all[i].Versions[at].Xmin {
			return nil
		}
		return yield(i, values)
	})
	if err != nil {
		return r.Wrap(err)
	}
	return nil
}

// Stamp parses a commit timestamp and its origin.
func (s *Survivor) Stamp(at, origin []byte) (keyset.Stamp, error) {
	micros, err := strconv.ParseInt(string(at), 10, 64)
	if err != nil {
		return keyset.Stamp{}, err
	}
	id, err := strconv.ParseUint(string(origin), 10, 32)
	if err != nil {
		return keyset.Stamp{}, err
	}
	return keyset.Stamp{At: micros, Author: s.authors[uint32(id)]}, nil
}

// useOrigin makes the session write under the repair origin for the given node. If it has to wait for that, the
// idle sessions among others give up their origins, or two comparisons could wait for each other on two nodes.
func (s *Survivor) useOrigin(ctx context.Context, author string, others ...*Survivor) error {
	if s.writingAs == author {
		return nil
	}
	if err := s.Release(ctx); err != nil {
		return err
	}
	name := []byte(db.RepairPrefix + author)
	if err := s.createOrigin(ctx, name); err != nil {
		return err
	}
	err := s.takeOrigin(ctx, name, others)
	if inUse(err) {
		return codes.New("lock_held").On(s.Node).Conflict().
			Remedy("another comparison is repairing rows on this node; try again when it has ended").
			Wrap(err)
	}
	if err != nil {
		return s.Wrap(err)
	}
	s.writingAs = author
	return nil
}

// originWait is how long to wait for a replication origin that another session is using. All databases of a server share the
// origins.
const originWait = 10 * time.Second

// takeOrigin makes the session write under an origin.
func (s *Survivor) takeOrigin(ctx context.Context, name []byte, others []*Survivor) error {
	for begun := time.Now(); ; {
		_, err := db.Query(ctx, s.Conn, `SELECT pg_catalog.pg_replication_origin_session_setup($1)`, name)
		if !inUse(err) || time.Since(begun) > originWait {
			return err
		}
		for _, other := range others {
			if other.Conn.IsBusy() || other.Conn.TxStatus() != 'I' {
				continue
			}
			if err := other.Release(ctx); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(min(time.Millisecond+time.Since(begun)/4, 50*time.Millisecond)): // most repairs are brief
		}
	}
}

// inUse reports whether err says that another session is using the replication origin.
func inUse(err error) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg) && pg.Code == "55006" // object_in_use
}

// createOrigin creates a repair origin if it is missing.
func (s *Survivor) createOrigin(ctx context.Context, name []byte) error {
	_, err := db.Query(ctx, s.Conn, `SELECT pg_catalog.pg_replication_origin_create($1)
WHERE pg_catalog.pg_replication_origin_oid($1) IS NULL`, name)
	var pg *pgconn.PgError
	if err != nil && (!errors.As(err, &pg) || (pg.Code != "42710" && pg.Code != "23505")) {
		return s.Wrap(fmt.Errorf("cannot create the replication origin for repairs: %w", err))
	}
	// Read the origins again: the new origin's ID is needed to attribute the rows written under it.
	return s.readAuthors(ctx)
}

// Release resets the session's origin.
func (s *Survivor) Release(ctx context.Context) error {
	if s.writingAs == "" || s.Conn.IsClosed() {
		return nil
	}
	s.writingAs = ""
	if _, err := db.Query(ctx, s.Conn, `SELECT pg_catalog.pg_replication_origin_session_reset()`); err != nil {
		return s.Wrap(err)
	}
	return nil
}
