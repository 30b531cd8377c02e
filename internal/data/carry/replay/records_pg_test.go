package replay

import (
	"context"
	"testing"

	"healer/internal/data/carry/apply"
	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/data/server/wal"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// recordedMigrations are transactions. Each has rows in the shape before a schema change, or after it.
var recordedMigrations = []string{
	`insert into items select g, g, 'n' || g from generate_series(3, 400) g; insert into old values (1)`,
	`update items set price = 7 where id = 1; alter table items add stock int not null default 5;
		create table orders (id int primary key, item int); insert into orders select g, g from generate_series(1, 300) g; update items set stock = 6 where id = 2`,
	`alter table items rename name to title; update items set title = 'x' where id = 3`,
	`alter table items alter price type bigint using price * 100; insert into items values (500, 700, 'new', 1)`,
	`create table copied as select id, random() as r from items; update copied set r = 0 where id = 1`,
	`alter table orders add token uuid not null default gen_random_uuid(); delete from orders where id = 2`,
	`alter table orders drop constraint orders_pkey, add primary key (token); update orders set item = 0 where id = 3`,
	`insert into old values (2); drop table old`,
	`create table next (code text primary key, id int); insert into next select 'c' || id, id from pairs; update pairs set a = 'last';
		drop table pairs; alter table next rename to pairs; delete from pairs where id = 1`,
	`update items set title = 'y' where id = 4; alter table items rename to goods; update goods set title = 'z' where id = 5`,
	`create table swap (id text primary key, a text, b text); insert into swap values ('0x1', 'a', 'b');
		alter table swap rename a to c; alter table swap rename b to a; alter table swap rename c to b; insert into swap values ('0x2', 'b', 'a')`,
	`alter table swap alter id type int using substr(id, 3)::int`,
}

func TestRecordedMigrationsAreReplayed(t *testing.T) {
	t.Parallel()
	for name, tables := range map[string][]string{"all tables": nil, "listed tables": {"items", "old", "pairs"}} {
		t.Run(name, func(t *testing.T) {
			if tables != nil {
				pgtest.Exhaustive(t)
			}
			t.Parallel()
			schema := []string{`create table items (id int primary key, price int, name text); create table old (id int primary key);
				create table pairs (id int primary key, a text)`}
			l := newLabWith(t, localpg.Options{Nodes: 3, Links: true, Schema: schema, Tables: tables},
				func(l *lab) {
					journaltest.Connect(l.Lab, "postgres", journal.Settings{Record: true, Places: 10}, false)
				},
				`insert into items values (1, 1, 'a'), (2, 2, 'b'); insert into pairs values (1, 'a'), (2, 'b')`)
			for _, sql := range recordedMigrations {
				l.Exec("n1", sql)
			}
			l.lose()
			// A view of n3 alone refuses a DROP TABLE, so the first attempt ends between the migrations.
			l.Exec("n3", `set healer.record_ddl = off; create view blocks as select * from old`)
			if _, _, err := l.replay(); err == nil || l.Text("n3", `select count(*)::text from old`) != "1" {
				t.Fatalf("the transaction whose DROP TABLE is refused must be absent as a whole: %v", err)
			}
			l.Exec("n3", `set healer.record_ddl = off; drop view blocks`)
			l.listTables()
			_, touched, err := l.replay()
			l.Must(err)
			if a, b := journaltest.Schema(l.Lab, "n2")+journaltest.Rows(l.Lab, "n2"), journaltest.Schema(l.Lab, "n3")+journaltest.Rows(l.Lab, "n3"); a != b {
				t.Fatalf("n2:\n%s\nn3:\n%s", a, b)
			}
			// The comparison afterwards reaches the rows of the gap under their present names and keys.
			l.Exec("n3", `select pg_replication_origin_create('by_hand'), pg_replication_origin_session_setup('by_hand');
				delete from goods where id = 9; delete from orders where id = 9; delete from swap where id = 1`)
			found, err := l.verify(touched)
			l.Must(err)
			if found.Differing != 3 {
				t.Errorf("the comparison has found %+v, want 3 differing rows", found)
			}
		})
	}
}

// A later pass over a backlog begins after the record that has made a table, and may first meet a change that it need not apply.
func TestBacklogFillsATableThatIsNewerThanItsList(t *testing.T) {
	t.Parallel()
	l := newLabWith(t, localpg.Options{Nodes: 3, Links: true}, func(l *lab) {
		journaltest.Connect(l.Lab, "postgres", journal.Settings{Record: true}, false)
	})
	l.Exec("n1", `create table review (id int primary key)`)
	from := l.lsn("n1", `select lsn::text from pg_create_logical_replication_slot('backlog', 'pgoutput')`)
	l.Exec("n1", `insert into review values (1)`)
	l.CaughtUp("n1", "n2")
	sub := localpg.SubscriptionName("n2", "n1")
	l.Exec("n2", `alter subscription `+sub+` disable`)
	l.eventually("the apply worker ends", func() bool {
		return l.Text("n2", `select count(pid)::text from pg_stat_subscription where subname = '`+sub+`'`) == "0"
	})
	l.Exec("n1", `insert into review values (2)`)

	s, err := apply.NewSession(l.Context(), l.connect("n2", ""), l.targetOf("n2"))
	l.Must(err)
	_, err = Stored(l.Context(), s, Gap{Origin: "n1", Tables: l.tables}, from, func(ctx context.Context, from topology.LSN) (*wal.Stream, error) {
		return wal.OpenNext(ctx, l.connect("n1", "replication=database"), from,
			wal.StreamOptions{Node: "n1", Slot: "backlog", Publications: []string{localpg.Publication}, Until: l.flushed("n1")})
	})
	l.Must(err)
	if got := l.Text("n2", `select count(*)::text from review`); got != "2" {
		t.Errorf("n2 has %s of the 2 rows", got)
	}
}
