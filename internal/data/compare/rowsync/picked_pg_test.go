package rowsync

import (
	"context"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// Rows that were written since a time are repaired before the table is read. What counts as deleted is asked
// for afterwards, with the numbers of rows that the nodes had before.
func TestRecentRowsFirst(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create table t (id int primary key, v text); insert into t select i, 'old' from generate_series(1, 1000) i`)
	since, err := time.Parse(time.RFC3339Nano, p.lines("n1", `select to_json(clock_timestamp()) #>> '{}'`)[0][0])
	if err != nil {
		t.Fatal(err)
	}
	p.exec("n1", `insert into t select i, 'new' from generate_series(2001, 2100) i`)
	p.exec("n2", `update t set v = 'newer' where id <= 50; delete from t where id = 500`)
	var had map[string]int64
	r := p.compare(Options{
		Repair: true, Once: true, Since: map[string]time.Time{"n1": since, "n2": since},
		DeletedOf: func(_ context.Context, _ topology.TableName, rows map[string]int64) ([]bykey.Deletion, error) {
			had = rows
			return []bykey.Deletion{{Holder: "n2", Author: "n2", Whoever: true, At: since}}, nil
		},
	}, table("t"))
	if diff := cmp.Diff(map[string]int64{"n1": 1100, "n2": 999}, had); diff != "" {
		t.Errorf("the nodes had (-want +got):\n%s", diff)
	}
	if r.Result != Equal || r.Repaired != 151 {
		t.Errorf("%s, %d rows repaired", r.Result, r.Repaired)
	}
	const sum = `select count(*), count(*) filter (where v = 'newer'), count(*) filter (where id = 500) from t`
	for _, n := range []string{"n1", "n2"} {
		if diff := cmp.Diff([][]string{{"1099", "50", "0"}}, p.lines(n, sum)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", n, diff)
		}
	}
}

// The contents of rows that are replaced are given away first.
func TestReplacedRowsAreKept(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create table t (id int primary key, v text); insert into t select i, 'x' from generate_series(1, 10) i`)
	p.exec("n1", `update t set v = 'first' where id in (7, 8)`)
	p.exec("n2", `update t set v = NULL where id = 7`)
	spec := table("t")
	spec.KeyColumns, spec.Keys = []string{"id"}, []keyset.Key{{"3"}, {"7"}}
	var kept []bykey.Replaced
	r := p.compare(Options{Repair: true, Replaced: &bykey.Keeper{
		Wants: func(lost, kept bykey.RowVersion) bool { return lost.Node == "n1" && kept.Node == "n2" },
		Keep:  func(rows []bykey.Replaced) error { kept = append(kept, rows...); return nil },
	}}, spec)
	wantBrief(t, r, "public.t [7] n1:1 n2:1 repaired")
	if len(kept) != 1 || string(kept[0].Values[1]) != "first" || kept[0].Key[0] != "7" {
		t.Errorf("these rows were replaced: %+v", kept)
	}
}
