package rowsync

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/gate"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/mesh"
	"healer/internal/sql/keyset"
	"healer/postgres/engine"
	"healer/topology"
)

// linked is a pair whose nodes seem to replicate table t. It counts the bytes that are sent to them.
type linked struct {
	*pair
	mesh.Engine
	copying bool
	barrier func()
	sent    atomic.Int64
}

func (l *linked) Subscribed(_ context.Context, node, _ string) ([]engine.Replica, []topology.TableName, error) {
	if l.copying && node == "n2" {
		return nil, []topology.TableName{table("t").Name}, nil
	}
	return []engine.Replica{{TableName: table("t").Name}}, nil, nil
}

func (l *linked) Barrier(context.Context, []engine.Pair) error {
	if l.barrier != nil {
		l.barrier()
	}
	return nil
}

func (l *linked) run(scope Scope, o Options) (Outcome, error) {
	seen, servers := topology.Observation{}, map[string]countingServer{}
	for node, provider := range map[string]string{"n1": "n2", "n2": "n1"} {
		seen.Nodes = append(seen.Nodes, topology.NodeState{Name: node, Subscriptions: []topology.Subscription{{Provider: provider}}})
		servers[node] = countingServer{dsn: l.dsn[node], sent: &l.sent}
	}
	l.sent.Store(0)
	return Run(l.Context(), mesh.New(l, servers).Group(seen, "n1", "n2"), scope, Mode{Permit: anyRepair{}, Options: o})
}

type countingServer struct {
	mesh.Server
	dsn  string
	sent *atomic.Int64
}

func (s countingServer) Session(ctx context.Context) (*pgconn.PgConn, error) {
	c, err := pgconn.ParseConfig(s.dsn)
	if err != nil {
		return nil, err
	}
	dial := c.DialFunc
	c.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		return countingConn{conn, s.sent}, err
	}
	return pgconn.ConnectConfig(ctx, c)
}

type countingConn struct {
	net.Conn
	sent *atomic.Int64
}

func (c countingConn) Write(b []byte) (int, error) {
	c.sent.Add(int64(len(b)))
	return c.Conn.Write(b)
}

// anyRepair admits every repair.
type anyRepair struct{}

func (anyRepair) Node(n topology.NodeState, connect func(context.Context) (*pgconn.PgConn, error)) Node {
	return Node{Name: n.Name, Gate: gate.Unchecked(), Connect: connect}
}

func (anyRepair) Peer(n topology.NodeState, conn *pgconn.PgConn) bykey.Peer {
	return bykey.Peer{Node: n.Name, Gate: gate.Unchecked(), Conn: conn}
}

func (anyRepair) Far(string) bool { return false }

func (anyRepair) ResolvesDuplicates() bool { return true }

// scopesOf returns each kind of scope for the rows of t with these keys.
func scopesOf(columns []string, keys []keyset.Key) map[string]Scope {
	touched, spec := keyset.New(), table("t")
	for _, k := range keys {
		touched.Add(spec.Name, columns, k, "n1")
	}
	spec.KeyColumns, spec.Keys = columns, keys
	received := func(context.Context) (map[string][]topology.TableName, error) { return nil, nil }
	return map[string]Scope{"touched": Touched(touched), "gap": Gap([]*keyset.Touched{touched}, received, nil), "named": Tables(spec)}
}

// TestDenseKeysAreNotLookedUp names most rows of a table. Their keys are not sent to the servers, and still exactly
// those of them are found that differ.
func TestDenseKeysAreNotLookedUp(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const named, others = 30_000, 2_000
	for name, c := range map[string]struct {
		create, values string
		columns        []string
		key            func(id string) keyset.Key
	}{
		"plain": {`create table t (id int primary key, v int)`, "i, 0", []string{"id"}, func(id string) keyset.Key { return keyset.Key{id} }},
		"partitioned, with a key that has several spellings": {
			`create table t (id int, n numeric, v int, primary key (id, n)) partition by hash (id);
			create table t0 partition of t for values with (modulus 2, remainder 0); create table t1 partition of t for values with (modulus 2, remainder 1)`,
			"i, 1.5, 0",
			[]string{"n", "id"},
			func(id string) keyset.Key { return keyset.Key{"1.50", id} },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := &linked{pair: newPair(t)}
			l.both(fmt.Sprintf("%s; insert into t select %s from generate_series(1, %d) i", c.create, c.values, named+others))
			var keys []keyset.Key
			for i := range named {
				keys = append(keys, c.key(strconv.Itoa(i+1)))
			}
			for _, step := range []struct {
				sql  string
				want int64
			}{
				{"select", 0},
				{fmt.Sprintf("update t set v = 1 where id > %d and id %% 100 = 0", named), 0},
				{"update t set v = 1 where id = 7; delete from t where id = 8", 2},
			} {
				l.exec("n2", step.sql)
				for kind, scope := range scopesOf(c.columns, keys) {
					res, err := l.run(scope, Options{})
					if got := res.Differing.Count + res.Undecided.Count; err != nil || res.Rows != named || got != step.want || (res.Err() == nil) != (got == 0) {
						t.Errorf("%s, after %s: %d of %d rows differ, want %d: %v, %v", kind, step.sql, got, res.Rows, step.want, err, res.Err())
					}
					if keyBytes := int64(2 * named * len(`"12345"`)); l.sent.Load() > keyBytes/2 {
						t.Errorf("%s, after %s: %d bytes were sent, and all keys have %d", kind, step.sql, l.sent.Load(), keyBytes)
					}
				}
			}
		})
	}
}

// TestSumsOfNamedRows has differences that a careless sum over the rows would hide, for each way to find them.
func TestSumsOfNamedRows(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := &linked{pair: newPair(t)}
	for _, typ := range []string{"bigint", "varchar(3)", "numeric"} {
		for change, want := range map[string]int64{
			`select`:                            0,
			`update t set v = 3 - v`:            2,
			`update t set v = v + 0.0`:          2,
			`update t set w = ''`:               2,
			`delete from t where v = 1`:         1,
			`update t set id = '3' where v = 1`: 2,
		} {
			l.both(`drop table if exists t; create table t (id ` + typ + ` primary key, v numeric not null, w text); insert into t values ('1', 1), ('2', 2)`)
			l.exec("n2", change)
			set := bykey.RowSet{Table: table("t").Name, KeyColumns: []string{"id"}, Keys: []keyset.Key{{"1"}, {"2"}, {"3"}}, Wrote: make([]bykey.Wrote, 3)}
			res, err := l.run(Rows(nil, set), Options{})
			if got := res.Differing.Count + res.Undecided.Count; err != nil || got != want {
				t.Errorf("%s, after %s: %d rows differ, want %d: %v", typ, change, got, want, err)
			}
		}
	}
}

// TestDenseKeysFindRowsInAnotherSpelling has a key that finds a row although their texts differ.
func TestDenseKeysFindRowsInAnotherSpelling(t *testing.T) {
	t.Parallel()
	l := &linked{pair: newPair(t)}
	l.both(fmt.Sprintf(`create collation loose (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
		create table t (id text collate loose primary key, v int); insert into t select 'a' || i, 0 from generate_series(1, %d) i`, leastDense))
	l.exec("n2", `update t set v = 1 where id = 'a7'`)
	var keys []keyset.Key
	for i := range leastDense {
		keys = append(keys, keyset.Key{"A" + strconv.Itoa(i+1)})
	}
	if res, err := l.run(scopesOf([]string{"id"}, keys)["gap"], Options{}); err != nil || !res.Diverged() {
		t.Errorf("the row was missed: %v", err)
	}
}

// TestATableIsNotWrittenWhileItIsCopied: the copy would fail at the repaired row, at every attempt.
func TestATableIsNotWrittenWhileItIsCopied(t *testing.T) {
	t.Parallel()
	l := &linked{pair: newPair(t), copying: true}
	l.both(`create table t (id int primary key)`)
	l.exec("n1", `insert into t values (1)`)
	keys := []keyset.Key{{"1"}}
	scopes := scopesOf([]string{"id"}, keys)
	scopes["all"], scopes["rows"] = All(), Rows(nil, bykey.RowSet{Table: table("t").Name, KeyColumns: []string{"id"}, Keys: keys})
	repair := Options{Repair: true, Winner: Source("n1")}
	for kind, scope := range scopes {
		res, err := l.run(scope, repair)
		fault, _ := errors.AsType[*topology.Fault](errors.Join(err, res.Err()))
		if fault == nil || fault.Code != CodeCopying || fault.Class != topology.Transient || len(l.lines("n2", "table t")) > 0 {
			t.Fatalf("%s: %v; n2 has %v", kind, fault, l.lines("n2", "table t"))
		}
	}
	l.copying = false
	if res, err := l.run(All(), repair); err != nil || res.Err() != nil || res.Repaired != 1 {
		t.Errorf("after the copy: %d repaired: %v, %v", res.Repaired, err, res.Err())
	}
}

// TestARowThatKeepsChangingDoesNotDiffer has one that is written at every barrier, beside one that does differ.
func TestARowThatKeepsChangingDoesNotDiffer(t *testing.T) {
	t.Parallel()
	l := &linked{pair: newPair(t)}
	l.both(`create table t (id int primary key, v int); insert into t values (1, 0), (2, 0)`)
	l.exec("n1", `update t set v = 1`)
	l.barrier = func() { l.exec("n1", `update t set v = v + 1 where id = 1`) }
	scopes := scopesOf([]string{"id"}, []keyset.Key{{"1"}, {"2"}})
	scopes["all"] = All()
	for kind, scope := range scopes {
		res, err := l.run(scope, Options{Rounds: 3, Winner: ByEvidence{Prefer: "n1"}})
		if got := res.Differing.examples() + " / " + res.Unsettled.examples(); err != nil || got != "public.t(2) / public.t(1)" || res.Differing.Count != 1 || res.Unsettled.Count != 1 {
			t.Errorf("%s: differing / unsettled: %s: %v", kind, got, err)
		}
	}
}
