package replay

import (
	"testing"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/lab/localpg"
)

// repack does to table t what pg_repack does: one transaction copies the rows, and a later one swaps the files of the
// table and of its valid indexes.
func (l *lab) repack(node string) {
	l.Helper()
	l.Exec(node, `create table copy (like t)`)
	l.Exec(node, `insert into copy table t`)
	l.Exec(node, `alter table copy add primary key (id)`)
	l.Exec(node, `update pg_class c set relfilenode = o.relfilenode
		from pg_class o, (values ('t', 'copy'), ('t_pkey', 'copy_pkey')) pair(a, b)
		where (c.relname, o.relname) in ((a, b), (b, a))`)
	l.Exec(node, `drop table copy`)
}

// pg_repack skips an invalid index, whose catalog row is then older than the copied rows.
func TestRepackIsNoWrite(t *testing.T) {
	t.Parallel()
	l := newLabWith(t, localpg.Options{
		Nodes: 3, Links: true, Schema: []string{`create table t (id int primary key, v int)`}, Tables: []string{"t"},
	}, nil, `insert into t values (1, 0), (2, 0)`)
	if l.connect("n3", "").Exec(l.Context(), `create index concurrently on t ((1 / v))`).Close() == nil {
		t.Fatal("the index is valid")
	}
	l.Exec("n1", `update t set v = 1 where id = 1`)
	l.lose()
	l.unsent("n2", `update t set v = 2 where id = 2`)
	l.repack("n3")
	l.heal()
	_, err := l.repairRows(bykey.Policy{}, "t", "2")
	l.Must(err)
	l.everywhere("t", "(1,1) (2,2)")
}
