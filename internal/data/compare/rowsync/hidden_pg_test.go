package rowsync

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"healer/internal/data/compare/rowsync/bykey"
)

// afterReading is a barrier that does something each time but the first one, when nothing has been read yet.
func afterReading(do func()) bykey.Barrier {
	read := false
	return func(context.Context) error {
		if read {
			do()
		}
		read = true
		return nil
	}
}

// tolerant compares a table that may have a problem; it calls meanwhile at each barrier after a reading.
func (p *pair) tolerant(spec Spec, meanwhile func()) Report {
	p.Helper()
	r, err := Scan(p.Context(), p.nodes(), []Spec{spec}, Options{Barrier: afterReading(meanwhile)})
	if err != nil {
		p.Fatal(err)
	}
	return r
}

// A row that only one node has is written again during the comparison. It leaves the bucket in
// which it was found, and is reported all the same.
func TestRowThatMoves(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ create, move string }{
		"without a key":   {`create table t (id int, v int); alter table t replica identity full`, `update t set v = 1 where id = 1000`},
		"its key changes": {`create table t (id int primary key, v int)`, `update t set id = 1001 where id = 1000`},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t)
			p.both(c.create + `; insert into t select i, 0 from generate_series(1, 100) i`)
			p.exec("n1", `insert into t values (1000, 0)`)
			moved := false
			r := p.compare(Options{Barrier: afterReading(func() {
				if !moved {
					moved = true
					p.exec("n1", c.move)
				}
			})}, table("t"))
			if r.Result != Differ || r.Differing != 1 || r.Tables[0].Rows["n1"] != 101 {
				t.Errorf("%s: %+v", r.Result, r.Tables)
			}
		})
	}
}

// What an index hides is reported: a duplicate key, one that does not lead to its row, and a row
// that an index on a filter's column lacks.
func TestCorruptIndexes(t *testing.T) {
	t.Parallel()
	const off = `set allow_system_table_mods = on; update pg_index set indisready = %v, indisvalid = %[1]v where indexrelid = '%s'::regclass`
	for name, c := range map[string]struct {
		index, filter, hidden string
		differ                bool
	}{
		"a key that is there twice":         {"t_pkey", "", `insert into t values (7, 'US')`, false},
		"a key that leads nowhere":          {"t_pkey", "", `insert into t values (5000, 'US')`, false},
		"a row that a filter's index lacks": {"region", "region = 'EU'", `insert into t values (5000, 'EU')`, true},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t)
			p.both(`create table t (id int primary key, region text); create index region on t (region);
				insert into t select i, case when i % 100 = 0 then 'EU' else 'US' end from generate_series(1, 4000) i; analyze t`)
			p.exec("n1", fmt.Sprintf(off, false, c.index))
			p.exec("n1", c.hidden)
			p.exec("n1", fmt.Sprintf(off, true, c.index))
			spec := table("t")
			if c.filter != "" {
				spec.Filters = []string{c.filter}
			}
			got := p.tolerant(spec, func() {}).Tables[0]
			if c.differ != (got.Differing == 1) || c.differ == strings.Contains(got.Problem, "index is corrupt") {
				t.Errorf("%+v", got)
			}
		})
	}
}

// Both nodes replace all rows at the same time, with different ones. In a snapshot from before that
// the table is empty.
func TestTableReplacedMeanwhile(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create table first (id int primary key); create table t (id int primary key, v int); insert into t select i, 0 from generate_series(1, 1000) i; analyze t`)
	p.exec("n1", `insert into first values (1)`)
	committed, begun := make(chan struct{}, 2), false
	// The first barrier comes after all definitions have been read.
	r := p.compare(Options{Barrier: func(context.Context) error {
		if begun {
			return nil
		}
		begun = true
		for i, node := range []string{"n1", "n2"} {
			p.exec(node, fmt.Sprintf("begin; truncate t; insert into t select i, %d from generate_series(1, 1000) i", i))
			time.AfterFunc(time.Second, func() {
				p.exec(node, "commit")
				committed <- struct{}{}
			})
		}
		return nil
	}}, table("first"), table("t"))
	<-committed
	<-committed
	if got := r.Tables[1]; got.Differing != 1000 || got.Rows["n1"] != 1000 {
		t.Errorf("%+v", got)
	}
}

// A table whose columns change during the comparison is reported.
func TestColumnAddedMeanwhile(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create table t (id int primary key); insert into t select generate_series(1, 100)`)
	p.exec("n1", `insert into t values (1000)`)
	r := p.tolerant(table("t"), func() {
		p.exec("n1", `delete from t where id = 1000`)
		p.both(`alter table t add column if not exists v int`)
	})
	if got := r.Tables[0]; r.Result != Incomplete || !strings.Contains(got.Problem, "altered while it was compared") {
		t.Errorf("%s: %+v", r.Result, got)
	}
}
