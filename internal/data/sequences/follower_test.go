package sequences_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"healer/internal/data/sequences"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/topology"
)

// A succession is what happens to the sequence s on n1 before n2 takes over.
type succession struct {
	// options are those of s, with # for the node's number.
	options string
	// before runs on n1 before n2 watches it, after afterwards. rows are those that n2 has of the table t.
	before, after, rows string
	// live is the next number after a switchover, and lost the least and the greatest after a failover.
	live int64
	lost [2]int64
	// only names the value of writers that the scene is for, if not for both.
	only string
}

func draw(n int) string {
	return fmt.Sprintf("SELECT count(nextval('s')) FROM generate_series(1, %d)", n)
}

func successions() map[string]succession {
	return map[string]succession{
		"unused":     {live: 1, lost: [2]int64{33, 33}},
		"at_rest":    {before: draw(3), rows: "generate_series(1, 3)", live: 4, lost: [2]int64{36, 36}},
		"invoices":   {before: draw(5000), after: draw(7), live: 5008, lost: [2]int64{5033, 5033}, only: "primary"},
		"burst":      {before: draw(3), after: draw(5000), rows: "generate_series(1, 4000)", live: 5004, lost: [2]int64{5004, 9000}},
		"outlier":    {before: draw(3), rows: "unnest('{1,2,3,9999,999999}'::int[])", live: 4, lost: [2]int64{36, 36}},
		"descending": {options: "INCREMENT -1", before: draw(3), after: draw(50), rows: "generate_series(-53, -1)", live: -54, lost: [2]int64{-200, -54}},
		"cached":     {options: "CACHE 100", before: draw(3), live: 101, lost: [2]int64{201, 201}},
		"not_called": {before: "SELECT setval('s', 700, false)", live: 700, lost: [2]int64{732, 732}},
		"cycle":      {options: "MAXVALUE 1000 CYCLE", before: draw(990), after: draw(15), live: 6, lost: [2]int64{23, 23}},
		"nearly_out": {options: "MAXVALUE 100", before: draw(80), live: 81, lost: [2]int64{82, 82}},
		"offsets":    {options: "START # INCREMENT 10", before: draw(5), live: 52, lost: [2]int64{372, 372}},
		"ranges":     {options: "START #000000", before: draw(5), live: 2000000, lost: [2]int64{2000000, 2000000}},
		"high_range": {options: "START -#000000 MINVALUE -9000000", before: draw(5), live: -2000000, lost: [2]int64{-2000000, -2000000}},
		"by_position": {
			before: "ALTER SEQUENCE s RESTART 5000000; " + draw(5), rows: "generate_series(5000000, 5000004)",
			live: 1, lost: [2]int64{1, 1}, only: "all",
		},
		"restarted": {before: draw(500), after: "ALTER SEQUENCE s RESTART 7", live: 7, lost: [2]int64{533, 533}, only: "primary"},
		"set_back":  {before: draw(500), after: "SELECT setval('s', 9)", live: 10, lost: [2]int64{533, 533}, only: "primary"},
		"altered":   {before: draw(5), after: "ALTER SEQUENCE s INCREMENT 50 CACHE 2", live: 55, lost: [2]int64{38, 38}, only: "primary"},
		"new_start": {before: draw(5), after: "ALTER SEQUENCE s START 90000 MINVALUE 90000 RESTART", live: 90000, lost: [2]int64{38, 38}, only: "primary"},
		"ahead":     {options: "; SELECT setval('s', # * 100)", live: 201, lost: [2]int64{201, 201}},
	}
}

// pair is two databases that stand for two nodes.
type pair struct {
	*testing.T
	servers map[string]*postgres.Server
}

func openPair(t *testing.T, server *localpg.Server, name, dsn string) pair {
	t.Helper()
	p := pair{t, map[string]*postgres.Server{}}
	for _, n := range []string{"n1", "n2"} {
		if dsn == "" {
			must(t, server.CreateDatabase(t.Context(), name+n))
		}
		s, err := postgres.Open(n, server.DSNFor(name+n)+dsn)
		must(t, err)
		t.Cleanup(s.Close)
		p.servers[n] = s
	}
	return p
}

func (p pair) run(node, schema, sql string) {
	p.Helper()
	must(p.T, p.servers[node].Exec(p.Context(), "SET LOCAL search_path = "+schema+"; "+sql, postgres.Simple))
}

func (p pair) both(sql string) {
	p.Helper()
	p.run("n1", "public", sql)
	p.run("n2", "public", sql)
}

func (p pair) next(name string) (next int64) {
	p.Helper()
	must(p.T, p.servers["n2"].Slow(p.Context(), "SELECT nextval('"+name+"')", nil, &next))
	return next
}

func (p pair) takeOver(f *sequences.Follower, live bool) sequences.Result {
	p.Helper()
	from := map[bool][]string{live: {"n1"}}
	got, err := f.TakeOver(p.Context(), from[true], from[false])
	must(p.T, err)
	return got
}

func TestFollower(t *testing.T) {
	t.Parallel()
	server := pgtest.Server(t, localpg.ServerOptions{})
	for _, writers := range []string{"all", "primary"} {
		for name, live := range map[string]bool{"live": true, "lost": false} {
			t.Run(writers+"_"+name, func(t *testing.T) { openPair(t, server, writers+name, "").succeed(writers, live) })
		}
	}
	t.Run("rate and restart", func(t *testing.T) { openPair(t, server, "rate", "").rateAndRestart() })
	t.Run("rebuilt and restored", func(t *testing.T) { openPair(t, server, "rebuilt", "").rebuiltAndRestored() })
	t.Run("distant", func(t *testing.T) { openPair(t, server, "distant", "").distant(server) })
	t.Run("obstacles", func(t *testing.T) {
		openPair(t, server, "obstacles", "").obstacles(openPair(t, server, "obstacles", " user=weak"))
	})
	t.Run("thousands", func(t *testing.T) {
		pgtest.Exhaustive(t)
		openPair(t, server, "many", "").thousands()
	})
}

func (p pair) succeed(writers string, live bool) {
	all := successions()
	for name, c := range all {
		if c.only != "" && c.only != writers {
			delete(all, name)
			continue
		}
		for i, n := range []string{"n1", "n2"} {
			p.run(n, name, fmt.Sprintf("CREATE SCHEMA %s; CREATE SEQUENCE s %s; %s", name, strings.ReplaceAll(c.options, "#", fmt.Sprint(i+1)), plain))
		}
		p.run("n1", name, c.before)
		if c.rows != "" && c.after == "" {
			p.run("n2", name, "INSERT INTO t SELECT "+c.rows)
		}
	}
	f := sequences.NewFollower("n2", p.servers, writers == "primary")
	must(p.T, f.Watch(p.Context(), "n1"))
	for name, c := range all {
		p.run("n1", name, c.after)
		if c.rows != "" && c.after != "" {
			p.run("n2", name, "INSERT INTO t SELECT "+c.rows)
		}
	}
	if got := p.takeOver(f, live); len(got.Failed)+len(got.Unread) > 0 {
		p.Errorf("%+v", got)
	}
	for name, c := range all {
		if live {
			c.lost = [2]int64{c.live, c.live}
		}
		if next := p.next(name + ".s"); next < c.lost[0] || next > c.lost[1] {
			p.Errorf("%s gives %d, want %v", name, next, c.lost)
		}
	}
}

func (p pair) rateAndRestart() {
	p.both("CREATE SEQUENCE s; CREATE SEQUENCE calm")
	f := sequences.NewFollower("n2", p.servers, true)
	watch := func() (written string) {
		must(p.T, f.Watch(p.Context(), "n1"))
		must(p.T, p.servers["n2"].JSON(p.Context(), &written, "SELECT to_jsonb(pg_snapshot_xmax(pg_current_snapshot())::text)"))
		return written
	}
	watch()
	p.run("n1", "public", draw(1000)+"; SELECT setval('calm', 5000)")
	if first, second := watch(), watch(); first != second {
		p.Errorf("transactions %s to %s have written, although nothing has moved", first, second)
	}
	p.run("n1", "public", draw(2000))
	p.takeOver(f, false)
	if p.next("public.s") <= 3000 {
		p.Error("the margin does not cover the rate")
	}
	p.run("n1", "public", "SELECT setval('calm', 90000)")
	watch()
	p.run("n1", "public", "SELECT nextval('calm')")
	p.takeOver(sequences.NewFollower("n2", p.servers, true), false)
	if p.next("public.calm") <= 90001 {
		p.Error("a new agent does not know what the last one has read")
	}
}

// With one writer, a node that lacks the positions gets them. It skips numbers only where it may have lost some.
func (p pair) rebuiltAndRestored() {
	p.both("CREATE SEQUENCE s; CREATE SEQUENCE invoice; " + plain)
	p.both("INSERT INTO t VALUES (1), (2), (3)")
	p.run("n1", "public", draw(3)+"; SELECT setval('invoice', 500)")
	job := sequences.Job{Node: "n2", Peers: []string{"n1"}, Servers: p.servers, Tables: []topology.TableName{{Schema: "public", Name: "t"}}, OneWriter: true}
	for _, c := range []struct {
		set  func(context.Context, sequences.Job) (sequences.Result, error)
		sql  string
		want string
	}{
		{sequences.Advance, "", "[{public.invoice 501} {public.s 4}]"},
		{sequences.Protect, "", "[]"},
		{sequences.Protect, "SELECT setval('invoice', 600); INSERT INTO t VALUES (4)", "[{public.s 1004} {public.invoice 1601}]"},
	} {
		p.run("n1", "public", c.sql)
		if got, err := c.set(p.Context(), job); err != nil || fmt.Sprint(got.Set) != c.want || len(got.Notes) > 0 {
			p.Errorf("%+v, %v: want %s", got, err, c.want)
		}
	}
}

// A takeover asks a live predecessor once, and does not wait for a Watch that hangs on a lost one.
func (p pair) distant(server *localpg.Server) {
	p.both("CREATE SEQUENCE s; " + plain)
	way := pgtest.Proxy(p.T, fmt.Sprint("127.0.0.1:", server.Port()))
	far, err := postgres.Open("n1", fmt.Sprint(server.DSNFor("distantn1"), " port=", way.Port()))
	must(p.T, err)
	defer far.Close()
	f := sequences.NewFollower("n2", map[string]*postgres.Server{"n1": far, "n2": p.servers["n2"]}, true)
	var trips localpg.Trips
	way.Count(&trips)
	must(p.T, f.Watch(p.Context(), "n1"))
	p.run("n1", "public", draw(7))
	before := trips.Sequential()
	p.takeOver(f, true)
	if trips.Sequential()-before != 1 || p.next("public.s") != 8 {
		p.Errorf("%d round trips", trips.Sequential()-before)
	}
	way.Cut()
	ctx, cancel := context.WithCancel(p.Context())
	ended := make(chan error, 1)
	go func() { ended <- f.Watch(ctx, "n1") }()
	for range 10 {
		p.takeOver(f, false)
	}
	cancel()
	if <-ended == nil {
		p.Error("Watch has ended without an answer")
	}
}

// obstacles are a missing privilege, a locked sequence, a read-only server and a predecessor that does not answer.
func (p pair) obstacles(weak pair) {
	p.run("n1", "public", "CREATE ROLE weak LOGIN; ALTER ROLE weak SET default_transaction_read_only = on")
	p.both("CREATE SEQUENCE s; CREATE SEQUENCE denied; CREATE SEQUENCE locked; GRANT SELECT, UPDATE ON s, locked TO weak")
	p.both("CREATE TABLE t ();" + pgtest.Repack + pgtest.Repacking("t")) // the sequence of its log is no obstacle
	p.run("n1", "public", draw(10)+"; SELECT setval('locked', 10)")
	f := sequences.NewFollower("n2", weak.servers, true)
	must(p.T, f.Watch(p.Context(), "n1"))
	conn, err := p.servers["n1"].Session(p.Context())
	must(p.T, err)
	defer postgres.Hangup(conn)
	must(p.T, conn.Exec(p.Context(), "BEGIN; ALTER SEQUENCE public.locked CACHE 2").Close())
	got := p.takeOver(f, true)
	if !slices.Equal(got.Failed, []string{"public.denied"}) || !strings.Contains(got.Notes[0], "GRANT SELECT, UPDATE") {
		p.Errorf("%+v", got)
	}
	if s, locked := p.next("public.s"), p.next("public.locked"); s != 11 || locked != 43 {
		p.Errorf("s gives %d, locked %d", s, locked)
	}
	weak.servers["n1"].Close()
	if got := p.takeOver(f, true); len(got.Unread) != 1 || p.next("public.s") != 43 {
		p.Errorf("%+v", got)
	}
}

func (p pair) thousands() {
	for i := range 10 {
		p.both(fmt.Sprintf(`DO $$ BEGIN FOR i IN 1..300 LOOP EXECUTE format('CREATE TABLE t%d_%%s (id serial PRIMARY KEY)', i); END LOOP; END $$`, i))
	}
	p.run("n1", "public", "SELECT count(nextval(seqrelid)) FROM pg_sequence WHERE seqrelid::regclass::text < 't5'")
	f := sequences.NewFollower("n2", p.servers, true)
	timed := func(what string, do func(context.Context) error) {
		began := time.Now()
		must(p.T, do(p.Context()))
		p.Log(what, time.Since(began))
	}
	for range 3 {
		timed("watch", func(ctx context.Context) error { return f.Watch(ctx, "n1") })
	}
	for _, live := range []bool{true, false} {
		timed(fmt.Sprint("live: ", live), func(context.Context) error {
			if got := p.takeOver(f, live); len(got.Failed) > 0 {
				return fmt.Errorf("%q", got.Notes[0])
			}
			return nil
		})
	}
	if next := p.next("public.t0_1_id_seq"); next < 34 {
		p.Errorf("a sequence gives %d", next)
	}
}
