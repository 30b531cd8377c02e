package rowsync

import (
	"fmt"
	"strings"
	"testing"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/keyset"
)

// Of two rows with one unique value the later one stays, also if only one of them is asked for.
func TestRepairSettlesUniqueValues(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const early, late = `n1 insert into t values (1, 'x')`, `n2 insert into t values (2, 'x')`
	const old = `n1 insert into t values (1, 'a'), (2, 'b')|n2 insert into t values (1, 'a'), (2, 'b')|`
	l := &linked{pair: newPair(t)}
	for name, c := range map[string]struct {
		// writes are made in this order, each on the node that it begins with.
		writes  string
		options Options
		// want has the rows of n1 and n2 afterwards, why a part of the problem if they differ.
		want, why string
	}{
		"the named row loses":      {writes: early + "|" + late, want: "2x | 2x"},
		"the named row wins":       {writes: late + "|" + early, want: "1x | 1x"},
		"an update is taken back":  {writes: old + `n1 update t set u = 'x' where id = 1|n2 update t set u = 'x' where id = 2`, want: "1a 2x | 1a 2x"},
		"the rival is outdated":    {writes: early + "|" + late + `|n1 insert into t values (2, 'y')`, want: "1x 2y | 1x 2y"},
		"the winner has a child":   {writes: early + "|" + late + `; insert into c values (2)`, want: "2x | 2x"},
		"the loser has a child":    {writes: early + `; insert into c values (1)|` + late, want: "1x | 2x", why: "stays on its own node: the row that loses the conflict cannot be removed, because on n1, rows of public.c would lose their parent"},
		"conflicts stop":           {writes: early + "|" + late, options: Options{Winner: ByEvidence{Contested: true}}, want: "1x | 2x", why: "--conflicts last_update_wins"},
		"one node lacks the index": {writes: `n1 drop index t_u|` + early + `|n1 insert into t values (2, 'x')|` + late, want: "1x 2x | 2x", why: "23505"},
	} {
		for kind, scope := range map[string]Scope{
			"table": Tables(table("t")),
			"row":   Rows(nil, bykey.RowSet{Table: table("t").Name, KeyColumns: []string{"id"}, Keys: []keyset.Key{{"1"}}}),
		} {
			l.both(`drop table if exists t, c; create table t (id int primary key, u text); create unique index t_u on t (lower(u)); create table c (t int references t)`)
			for write := range strings.SplitSeq(c.writes, "|") {
				l.exec(write[:2], write[2:])
			}
			c.options.Repair, c.options.Rounds = true, 4
			res, err := l.run(scope, c.options)
			const rows = `select string_agg(id || u, ' ' order by id) from t`
			got := l.lines("n1", rows)[0][0] + " | " + l.lines("n2", rows)[0][0]
			if err != nil || got != c.want || (res.Err() == nil) != (c.why == "") || !strings.Contains(fmt.Sprint(res.Differing.Listed), c.why) {
				t.Errorf("%s, by %s: %s, want %s and %q: %v, %+v", name, kind, got, c.want, c.why, err, res.Report.Differences)
			}
			if c.why == "" && (res.Repaired != 2 || res.Report.Differing != 2) {
				t.Errorf("%s, by %s: %d of %d rows were repaired, want both", name, kind, res.Repaired, res.Report.Differing)
			}
		}
	}
}
