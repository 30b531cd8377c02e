package rowsync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/gate"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
)

const (
	parentAndChild = `create table p (id int primary key, u text unique); create table c (id int primary key, p int references p on delete cascade);`
	unchecked      = `set session_replication_role = replica;`
	cycle          = `create table p (id int primary key, c int); create table c (id int primary key, p int references p deferrable initially deferred);
		alter table p add foreign key (c) references c deferrable initially deferred;`
	cycleRows = `insert into p values (1, 1); insert into c values (1, 1)`
	chain     = `create table p (id int primary key, up int references p);`
	chainRows = `insert into p select i, nullif(i + 1, 31) from generate_series(1, 30) i`
)

// foreignKeyCase is a repair of n2 from n1.
type foreignKeyCase struct {
	both, n1, n2 string
	// tables are compared in this order.
	tables string
	// refused has each row that stays different, why a part of the first one's problem.
	refused, why string
	// since is the first major version that has the feature.
	since string
}

func foreignKeyCases() map[string]foreignKeyCase {
	return map[string]foreignKeyCase{
		"a parent comes with its children": {both: parentAndChild, n1: `insert into p values (1); insert into c values (1, 1), (2, null)`, tables: "c p"},
		"a parent goes with its children":  {both: parentAndChild, n2: `insert into p values (1); insert into c values (1, 1)`, tables: "p c"},
		"a child moves to a new parent with the old one's unique value": {
			both: parentAndChild, n1: `insert into p values (2, 'x'); insert into c values (1, 2)`, n2: `insert into p values (1, 'x'); insert into c values (1, 1)`, tables: "c p",
		},
		"nothing cascades": {
			both: parentAndChild, n2: `insert into p values (1), (2); insert into c values (1, 1)`, tables: "p",
			refused: "p 1", why: "on n2, rows of public.c with (p)=(1) would lose their parent (foreign key c_p_fkey)",
		},
		"the row behind a parent that stays": {
			both: parentAndChild, n1: `insert into p values (2, 'x')`, n2: `insert into p values (1, 'x'); insert into c values (1, 1)`, tables: "p",
			refused: "p 1, p 2", why: "would lose their parent",
		},
		"a child alone": {
			both: parentAndChild + `insert into p values (2)`, n1: `insert into p values (1); insert into c values (1, 1), (2, 2)`, tables: "c",
			refused: "c 1", why: "on n2, the row would lack its parent in public.p with (id)=(1)",
		},
		"an orphan is copied": {both: parentAndChild, n1: unchecked + `insert into c values (1, 1)`, tables: "c p"},
		"a key that is not valid": {
			both: `create table p (id int primary key); create table c (id int primary key, p int)`,
			n1:   `insert into c values (1, 1); alter table c add foreign key (p) references p not valid`, n2: `alter table c add foreign key (p) references p not valid`, tables: "c",
		},
		"a cycle comes": {both: cycle, n1: cycleRows, tables: "c p"},
		"a cycle goes":  {both: cycle, n2: cycleRows, tables: "c p"},
		"a chain comes": {both: chain, n1: chainRows, tables: "p"},
		"a chain goes":  {both: chain, n2: chainRows + `; insert into p values (99, 99)`, tables: "p"},
		"a chain goes down to a row with a child": {
			both: chain + `create table c (p int references p)`, n2: chainRows + `; insert into c values (29)`, tables: "p", refused: "p 29, p 30", why: "would lose their parent",
		},
		"a referenced value changes": {
			both: `create table p (id int primary key, u text collate "C" unique, v int); create table c (u text collate "POSIX" references p (u));
				insert into p values (1, 'a'), (2, 'b'), (3, 'c'), (4, 'd')`,
			n1: `update p set u = null where id < 4; update p set u = (array['x', 'c', 'b', 'd'])[id], v = 1`, n2: `insert into c values ('a'), ('b'), ('c'), ('d')`, tables: "p",
			refused: "p 1", why: "with (u)=(a)",
		},
		"two columns, match full": {
			both: `create table p (a int, b text, primary key (a, b)); create table c (id int primary key, a int, b text); insert into p values (1, 'x')`,
			n1:   `insert into c values (1, 1, 'x'), (2, null, null), (3, 1, null), (4, 1, 'y')`, n2: `alter table c add foreign key (b, a) references p (b, a) match full`, tables: "c",
			refused: "c 3, c 4", why: "with (b, a)=(",
		},
		"a generated column": {
			both: `create table p (id int primary key); create table c (id int primary key, n int, p int generated always as (n + 1) stored references p); insert into p values (2)`,
			n1:   `insert into p values (3); insert into c values (1, 1), (2, 2)`, tables: "c", refused: "c 2", why: "would lack its parent",
		},
		"partitions": {
			both: `create table p (id int primary key) partition by range (id); create table p1 partition of p default;
				create table c (id int primary key, p int references p) partition by range (id); create table c1 partition of c default`,
			n1: `insert into p values (1); insert into c values (1, 1)`, n2: `insert into p values (2); insert into c values (2, 2)`, tables: "c1 p1",
		},
		"a parent's partition": {
			both: `create table p (id int primary key) partition by range (id); create table p1 partition of p default; create table c (p int references p)`,
			n2:   `insert into p values (1); insert into c values (1)`, tables: "p1", refused: "p1 1", why: "would lose their parent",
		},
		"a key of one partition": {
			both: `create table p (id int primary key); create table c (id int primary key, p int) partition by range (id);
				create table c1 partition of c for values from (0) to (10); create table c2 partition of c default; alter table c1 add foreign key (p) references p`,
			n1: `insert into p values (1); insert into c values (1, 1), (11, 1)`, tables: "c", refused: "c 1", why: "would lack its parent",
		},
		"children without a key": {
			both: `create table p (id int primary key); create table c (p int references p, v text)`,
			n1:   `insert into p values (1); insert into c values (1), (1)`, n2: `insert into p values (2); insert into c values (2)`, tables: "c p",
		},
		"children without a key, of a cycle": {both: cycle + `create table notes (p int references p)`, n1: cycleRows + `; insert into notes values (1)`, tables: "notes c p"},
		"children without a key, alone": {
			both: `create table p (id int primary key); create table c (p int references p); insert into p values (2)`,
			n1:   `insert into p values (1); insert into c values (1), (2)`, tables: "c", refused: "c (1)", why: "would lack its parent",
		},
		"a parent without a key": {
			both: `create table p (u int unique); create table c (id int primary key, u int references p (u))`,
			n2:   `insert into p values (1), (2); insert into c values (1, 1)`, tables: "p", refused: "p (1)", why: "would lose their parent",
		},
		"periods": {
			since: "18", both: `create table p (id int4range, at int4range, primary key (id, at without overlaps));
				create table c (id int primary key, p int4range, at int4range, foreign key (p, period at) references p);
				insert into p values ('[1,2)', '[0,5)'), ('[1,2)', '[5,9)')`,
			n1: `insert into p values ('[1,2)', '[9,20)'); insert into c values (1, '[1,2)', '[3,7)'), (2, '[1,2)', '[7,12)')`, tables: "c", refused: "c 2", why: "would lack its parent",
		},
		"a key that is not enforced": {
			since: "18", both: `create table p (id int primary key); create table c (p int references p not enforced)`,
			n2: `insert into p values (1); insert into c values (1)`, tables: "p",
		},
	}
}

// A repair brings and removes related rows together, and refuses only what would leave a row without its parent.
func TestRepairsKeepForeignKeys(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	p := newPair(t)
	for name, c := range foreignKeyCases() {
		t.Run(name, func(t *testing.T) {
			p := &pair{T: t, dsn: p.dsn, conns: p.conns}
			if p.conns["n1"].PgConn().ParameterStatus("server_version") < c.since {
				t.Skip("it needs PostgreSQL", c.since)
			}
			p.both(`reset all; drop table if exists p, c, notes cascade;` + c.both)
			p.exec("n1", c.n1)
			p.exec("n2", c.n2)
			var specs []Spec
			for name := range strings.FieldsSeq(c.tables) {
				specs = append(specs, table(name))
			}
			r := p.compare(Options{Repair: true, Winner: Source("n1"), Copies: true}, specs...)
			var refused []string
			for _, d := range r.Differences {
				if d.State == string(bykey.RowRepaired) {
					continue
				}
				refused = append(refused, strings.TrimPrefix(d.Table, "public.")+" "+d.Row+strings.Join(d.Key, " "))
				if !strings.Contains(d.Problem, c.why) {
					t.Errorf("%v: the problem is %q, want %q", d.Key, d.Problem, c.why)
				}
			}
			slices.Sort(refused)
			if strings.Join(refused, ", ") != c.refused || (r.Result == Equal) != (c.refused == "") || r.Differing == 0 {
				t.Errorf("%s, refused %q, want %q: %+v", r.Result, refused, c.refused, r.Differences)
			}
			if left := p.compare(Options{}, specs...); left.Differing != int64(len(refused)) {
				t.Errorf("afterwards these differ: %v", brief(left))
			}
		})
	}
}

// A client's transaction is open when the repair begins, and commits once that waits for it.
func TestRepairWaitsForAClient(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ n1, n2, open, table, want string }{
		"it adds a child":       {``, `insert into p values (1)`, `insert into c values (1, 1)`, "p", "1 1"},
		"it deletes the parent": {`insert into p values (1); insert into c values (1, 1)`, `insert into p values (1)`, `delete from p`, "c", "0 0"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t)
			p.both(parentAndChild)
			p.exec("n1", c.n1)
			p.exec("n2", c.n2)
			p.exec("n2", "begin; "+c.open)
			committed := make(chan struct{})
			go func() {
				defer close(committed)
				pgtest.Eventually(t, time.Minute, "the repair waits", func() error {
					if len(p.lines("n2", `select from pg_locks where not granted and pg_backend_pid() = any (pg_blocking_pids(pid))`)) == 0 {
						return errors.New("it does not")
					}
					return nil
				})
				p.exec("n2", "commit")
			}()
			r := p.compare(Options{Repair: true, Winner: Source("n1")}, table(c.table))
			<-committed
			if got := strings.Join(p.lines("n2", `select (select count(*) from p), (select count(*) from c)`)[0], " "); got != c.want || r.Result != Differ {
				t.Errorf("%s with %s parents and children, want %s: %+v", r.Result, got, c.want, r.Differences)
			}
		})
	}
}

// hide inserts rows on n2 that the primary key of t does not get.
func (p *pair) hide(insert string) {
	const index = `set allow_system_table_mods = on; update pg_index set indisready = %v, indisvalid = %[1]v where indexrelid = 't_pkey'::regclass`
	for _, sql := range []string{fmt.Sprintf(index, false), insert, fmt.Sprintf(index, true)} {
		p.exec("n2", sql)
	}
}

func (p *pair) peers() (out []bykey.Peer) {
	for _, n := range p.nodes() {
		conn, err := n.Connect(p.Context())
		if err != nil {
			p.Fatal(err)
		}
		p.Cleanup(func() { _ = conn.Close(context.WithoutCancel(p.Context())) })
		out = append(out, bykey.Peer{Node: n.Name, Gate: gate.Unchecked(), Conn: conn})
	}
	return out
}

func (p *pair) repairKey(peers []bykey.Peer, source string, id int) bykey.Divergence {
	p.Helper()
	set := bykey.RowSet{Table: table("t").Name, KeyColumns: []string{"id"}, Keys: []keyset.Key{{fmt.Sprint(id)}}}
	rows, err := bykey.CompareRows(p.Context(), peers, set, func(context.Context) error { return nil }, bykey.Policy{Source: source})
	if err != nil || len(rows) != 1 {
		p.Fatalf("row %d: %+v, %v", id, rows, err)
	}
	return rows[0]
}

// A row that an index hides is neither inserted a second time, nor deleted on the other node.
func TestHiddenRowIsNotMissing(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create table t (id int primary key, v text)`)
	p.exec("n1", `insert into t values (1, 'new')`)
	p.hide(`insert into t values (1, 'old')`)
	for _, source := range []string{"n1", "n2"} {
		if d := p.repairKey(p.peers(), source, 1); d.State != bykey.RowDiffers || !strings.Contains(fmt.Sprint(d.Problem), "REINDEX TABLE") {
			t.Errorf("from %s: %+v", source, d)
		}
	}
	if got := fmt.Sprint(p.lines("n1", `table t`), p.lines("n2", `table t`)); got != "[[1 new]] [[1 old]]" {
		t.Errorf("the nodes have %s", got)
	}
	p.exec("n2", `reindex table t`)
	if d := p.repairKey(p.peers(), "n1", 1); d.State != bykey.RowRepaired {
		t.Errorf("after REINDEX: %+v", d)
	}
}

// A session that repairs many batches stops reading the table for each, but only if its index finds every row.
func TestLargeRepairStopsScanning(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const batches = 25
	p := newPair(t)
	p.both(`create table t (id int primary key); insert into t select generate_series(1001, 2000)`)
	p.exec("n1", `insert into t select generate_series(1, 100)`)
	repair := func(peers []bykey.Peer, first int) (repaired int) {
		for id := first; id < first+batches; id++ {
			if p.repairKey(peers, "n1", id).State == bykey.RowRepaired {
				repaired++
			}
		}
		return repaired
	}
	scanned := func(conn *pgconn.PgConn) string {
		if _, err := db.Query(t.Context(), conn, `select pg_stat_force_next_flush()`); err != nil {
			t.Fatal(err)
		}
		got, err := db.Query(t.Context(), conn, `select pg_stat_get_tuples_returned('public.t'::regclass)`)
		if err != nil {
			t.Fatal(err)
		}
		return string(got[0][0])
	}
	peers := p.peers()
	repaired, before := repair(peers, 1), scanned(peers[1].Conn)
	repaired += repair(peers, 1+batches)
	if repaired != 2*batches || before == "0" || scanned(peers[1].Conn) != before {
		t.Errorf("%d rows repaired; %s rows scanned for the first half, %s for all", repaired, before, scanned(peers[1].Conn))
	}
	p.hide(`insert into t values (75)`)
	if repaired := repair(p.peers(), 51); repaired == 0 || repaired == batches || len(p.lines("n2", `select from t where id + 0 = 75`)) != 1 {
		t.Errorf("%d rows repaired, and n2 has %v", repaired, p.lines("n2", `select id from t where id + 0 between 51 and 75`))
	}
}
