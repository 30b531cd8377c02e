package rowsync

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/keyset"
)

func namedRows(name string, from, to int) Spec {
	s := table(name)
	s.KeyColumns = []string{"id"}
	for id := from; id <= to; id++ {
		s.Keys = append(s.Keys, keyset.Key{strconv.Itoa(id)})
	}
	return s
}

// A rejoin compares the rows that its backlogs name. Between regions, their number and that of their tables must not count.
func TestNamedRowsShareRoundTrips(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const tables, rows, most = 100, siftBatch + 10, 100
	p := newPair(t)
	p.both(fmt.Sprintf(`create table big (id int primary key, v int); insert into big select i, 0 from generate_series(1, %d) i;
		do $$ begin for i in 1..%d loop
			execute format('create table t%%s (id int primary key, v int); insert into t%%1$s values (1, 0), (2, 0)', i);
		end loop; end $$`, rows, tables))
	p.exec("n2", fmt.Sprintf(`update big set v = 1 where id in (1, %d); delete from t7 where id = 1; update t8 set v = 1 where id = 2`, rows))
	specs := []Spec{namedRows("big", 1, rows)}
	for i := 1; i <= tables; i++ {
		specs = append(specs, namedRows(fmt.Sprint("t", i), 1, 1))
	}
	trips := new(localpg.Trips)
	for n, dsn := range p.dsn {
		server := shared.Server(t, n, localpg.ServerOptions{})
		proxy := pgtest.Proxy(t, server.Addr())
		proxy.Count(trips)
		p.dsn[n] = strings.Replace(dsn, fmt.Sprintf("port=%d ", server.Port()), fmt.Sprintf("port=%d ", proxy.Port()), 1)
	}
	r := p.compare(Options{}, specs...)
	var got []string
	for _, d := range r.Differences {
		got = append(got, d.Table+" "+d.Key[0])
	}
	if want := fmt.Sprintf("public.big 1, public.big %d, public.t7 1", rows); strings.Join(got, ", ") != want || r.Rows != rows+tables {
		t.Errorf("%d rows were compared, and %v differ; want %d and %s", r.Rows, got, rows+tables, want)
	}
	if n := trips.Sequential(); n == 0 || n > most {
		t.Errorf("%d round trips, want %d at most", n, most)
	}
	t.Log(trips.Sequential(), "round trips")
}
