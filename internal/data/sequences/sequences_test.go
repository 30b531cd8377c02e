package sequences_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"healer/internal/data/sequences"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/topology"
)

const plain = `CREATE TABLE t (id bigint PRIMARY KEY DEFAULT nextval('s'))`

// A scene has the sequence s and the table t. n1 has given 10 values of 5000, the peers 5000 each.
type scene struct {
	// options are those of s, with # for the node's number; own replace them on n1, which then has given none.
	options, own string
	table        string
	// rows are the values in use, in terms of the node's number n and of i from 0 to 4999.
	rows string
	// away is a peer that does not answer.
	away string
	want int64
	note string
	// start is the START that n1 ends with, if it gets another.
	start int64
}

func scenes() map[string]scene {
	const ranges, classes = "n * 1000000 + i", "n + 3 * i"
	return map[string]scene{
		"shared":            {rows: "1 + i", want: 6000},
		"cached":            {options: "CACHE 7", rows: "1 + i", want: 6000},
		"far":               {rows: "1 + i * 100", want: 500901},
		"ahead":             {own: "START 9000", rows: "1 + i", want: 9000},
		"classes":           {options: "START # INCREMENT 3", rows: classes, want: 17998},
		"ranges":            {options: "START #000000", rows: ranges, want: 1005999},
		"bounded":           {options: "MINVALUE #000000 MAXVALUE #009999", rows: ranges, want: 1005000},
		"used_up":           {options: "MINVALUE #000000 MAXVALUE #004999", rows: ranges, want: 1000010, note: "used up"},
		"descending":        {options: "START -#000000 INCREMENT -1", rows: "-(" + ranges + ")", want: -1005999},
		"restarted":         {options: "; ALTER SEQUENCE s RESTART #000000", rows: ranges, want: 1005999, note: "to end at 1999999"},
		"neighbour_away":    {options: "START #000000", rows: ranges, away: "n2", want: 1005999, note: "cannot read n2, so sequence values that are used only there"},
		"copied_class":      {options: "START # INCREMENT 3", own: "START 2 INCREMENT 3", rows: classes, want: 17998, start: 4},
		"copied_tens":       {options: "START # INCREMENT 10", own: "START 2 INCREMENT 10", rows: "1 + i", want: 14994, start: 4},
		"copied_off_start":  {options: "START # INCREMENT 10; SELECT setval('s', # - 1 + 10, false)", own: "START 2 INCREMENT 10", rows: "n + 9 + 10 * i", want: 60000, start: 10},
		"copied_blocks":     {options: "START # INCREMENT 50", own: "START 2 INCREMENT 50", rows: "1 + i", want: 5002, note: "the same values"},
		"copied_range":      {options: "START #000000", own: "START 2000000", rows: ranges, want: 1005999, note: "START 1000000"},
		"copied_with_limit": {options: "MINVALUE #000000", own: "MINVALUE 2000000", rows: ranges, want: 2000000, note: "uses the same range as on n2"},
		"no_index": {
			options: "; ALTER SEQUENCE s RESTART #000000", rows: ranges, want: 1005999, note: "to end at 1999999",
			table: `CREATE TABLE t ("i%d" numeric DEFAULT nextval('s'))`,
		},
		"owned":  {table: `CREATE TABLE t (id int PRIMARY KEY); ALTER SEQUENCE s OWNED BY t.id`, rows: "1 + i", want: 6000},
		"domain": {table: `CREATE DOMAIN d int DEFAULT nextval('s'); CREATE TABLE t (id d PRIMARY KEY)`, rows: "1 + i", want: 6000},
		"partition": {
			table: `CREATE TABLE r (id int PRIMARY KEY DEFAULT nextval('s')::int) PARTITION BY RANGE (id); CREATE TABLE t PARTITION OF r DEFAULT`,
			rows:  "1 + i", want: 6000,
		},
		"outlier":            {options: "AS int", rows: outliers("2147483000"), want: 6000, note: "was kept short of 2147483000"},
		"outlier_at_the_end": {options: "AS int START # INCREMENT 3", rows: "CASE WHEN i = 0 THEN 2147483647 ELSE " + classes + " END", want: 17998, note: "was kept short of 2147483647"},
		"outliers":           {options: "AS int", rows: outliers("1500000000, 2000000000, 2147483647"), want: 6000, note: "was kept short of 1500000000"},
		"outlier_passed":     {options: "AS int", rows: outliers("1000000"), want: 1001000},
		"outlier_descending": {options: "AS int INCREMENT -1", rows: "-" + outliers("2147483648"), want: -6000, note: "was kept short of -2147483648"},
		"outlier_rebuilt":    {options: "AS int", own: "AS int", rows: outliers("2147483647"), want: 6000, note: "was kept short of 2147483647"},
		"outlier_in_range":   {options: "MINVALUE #000000 MAXVALUE #999999", rows: "CASE WHEN i = 0 THEN n * 1000000 + 999999 ELSE " + ranges + " END", want: 1005999, note: "was kept short of 1999999"},
		"block_at_the_end":   {options: "AS int", rows: "CASE WHEN i < 2000 THEN 2147483647 - i ELSE 1 + i END", want: 6000, note: "was kept short of 2147481648"},
		"narrow_column":      {table: `CREATE TABLE t (id int PRIMARY KEY DEFAULT nextval('s'))`, rows: outliers("2147483000"), want: 6000, note: "was kept short of 2147483000"},
		"narrow_numeric":     {table: `CREATE TABLE t (id numeric(8, 2) PRIMARY KEY DEFAULT nextval('s'))`, rows: outliers("999999"), want: 6000, note: "was kept short of 999999"},
		"old_rows_purged":    {options: "AS int START # INCREMENT 3", own: "AS int INCREMENT 3", rows: "1500000000 + " + classes, want: 1500017998},
		"nearly_used_up":     {table: `CREATE TABLE t (id int PRIMARY KEY DEFAULT nextval('s'))`, options: "AS int", own: "AS int START 1 RESTART 2147478000", rows: "2147478001 + i", want: 2147483001, note: "647 values left; to extend its range, run on every node: ALTER TABLE"},
		"column_used_up":     {own: "START 1 RESTART 27000", table: `CREATE TABLE t (id smallint PRIMARY KEY DEFAULT nextval('s'))`, rows: "27768 + i", want: 27000, note: `ALTER "id" TYPE bigint`},
		"peer_used_up":       {options: "START # INCREMENT 3 MAXVALUE 15000", rows: "CASE WHEN n = 1 THEN 1 + 3 * least(i, 99) ELSE " + classes + " END", want: 301},
		"cycle":              {options: "MAXVALUE 99999 CYCLE", rows: "CASE WHEN i < 4000 THEN 1 + i ELSE 95000 + i END", want: 5000},
		"cycle_wraps":        {options: "MAXVALUE 9999 CYCLE", own: "MAXVALUE 9999 CYCLE RESTART 9000", rows: "CASE WHEN i < 100 THEN 1 + i ELSE 5000 + i END", want: 101},
		"cycle_full":         {options: "MAXVALUE 5000 CYCLE", rows: "1 + i", want: 11},
		"computed":           {table: `CREATE TABLE t (id int DEFAULT nextval('s') * 10)`, rows: "1 + i", want: 11, note: "does not store its values unchanged"},
	}
}

// outliers are the rows 1 to 5000, of which the first few have these values instead.
func outliers(values string) string { return "coalesce((ARRAY[" + values + "])[i + 1], 1 + i)" }

// sql sets the scene on a node. A rebuilt n1 has all rows, a promoted one none.
func (c scene) sql(schema string, n int) string {
	options, given, table := strings.ReplaceAll(c.options, "#", fmt.Sprint(n)), 5000, c.table
	if table == "" {
		table = plain
	}
	if n == 1 {
		given = 10
		if c.own != "" {
			options, given = c.own, 0
		}
	}
	return fmt.Sprintf(`CREATE SCHEMA %s; SET LOCAL search_path = %[1]s; CREATE SEQUENCE s %s; %s;
		SELECT count(nextval('s')) FROM generate_series(1, %d);
		INSERT INTO t SELECT DISTINCT %s FROM generate_series(1, 3) n, generate_series(0, 4999) i WHERE %t`,
		schema, options, table, given, c.rows, n > 1 || c.own != "")
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestSequences(t *testing.T) {
	t.Parallel()
	ctx, server := t.Context(), pgtest.Server(t, localpg.ServerOptions{})
	nodes := []string{"n1", "n2", "n3"}
	for _, n := range nodes {
		must(t, server.CreateDatabase(ctx, n))
	}
	open := func(t *testing.T, schema, dsn string) sequences.Job {
		t.Helper()
		job := sequences.Job{Node: "n1", Peers: nodes[1:], Servers: map[string]*postgres.Server{}, Tables: []topology.TableName{{Schema: schema, Name: "t"}}}
		for _, n := range nodes {
			s, err := postgres.Open(n, server.DSNFor(n)+dsn)
			must(t, err)
			t.Cleanup(s.Close)
			job.Servers[n] = s
		}
		return job
	}
	common := []string{"classes", "ranges", "serial", "outlier", "used_up", "copied_class"}
	for name, c := range scenes() {
		t.Run(name, func(t *testing.T) {
			if !slices.Contains(common, name) {
				pgtest.Exhaustive(t)
			}
			job := open(t, name, "")
			for i, n := range nodes {
				must(t, job.Servers[n].Exec(ctx, c.sql(name, i+1), postgres.Simple))
			}
			c.check(t, name, job)
		})
	}
	for name, p := range patterns() {
		t.Run("new_"+name, func(t *testing.T) {
			if !slices.Contains(common, name) {
				pgtest.Exhaustive(t)
			}
			p.check(t, "new_"+name, open(t, "new_"+name, ""))
		})
	}
	t.Run("privileges", func(t *testing.T) {
		admin, job := open(t, "denied", ""), open(t, "denied", " user=weak")
		must(t, admin.Servers["n1"].Exec(ctx, "CREATE ROLE weak LOGIN IN ROLE pg_read_all_data"))
		for i, n := range nodes {
			must(t, admin.Servers[n].Exec(ctx, scenes()["shared"].sql("denied", i+1), postgres.Simple))
		}
		got, err := sequences.Protect(ctx, job)
		must(t, err)
		grants, err := sequences.Grants(ctx, job.Servers["n1"], job.Tables)
		must(t, err)
		if len(got.Failed) != 1 || len(grants) != 1 || !strings.Contains(strings.Join(got.Notes, "\n"), "on n1: "+grants[0]) {
			t.Fatalf("%+v, and the role needs %q", got, grants)
		}
		must(t, admin.Servers["n1"].Exec(ctx, grants[0], postgres.Simple))
		scenes()["shared"].check(t, "denied", job)
	})
}

func (c scene) check(t *testing.T, schema string, job sequences.Job) {
	t.Helper()
	set := sequences.Protect
	if c.own != "" {
		set = sequences.Advance
	}
	if c.away != "" {
		job.Servers[c.away].Close()
	}
	dry := job
	dry.DryRun = true
	foreseen, err := set(t.Context(), dry)
	must(t, err)
	got, err := set(t.Context(), job)
	must(t, err)
	again, err := set(t.Context(), job)
	must(t, err)
	if !slices.Equal(foreseen.Set, got.Set) || len(again.Set) > 0 {
		t.Errorf("a dry run has %v, the run %v, a second one %v", foreseen.Set, got.Set, again.Set)
	}
	notes := strings.Join(slices.DeleteFunc(got.Notes, func(n string) bool { return strings.Contains(n, "belongs to no column") }), "\n")
	var next int64
	must(t, job.Servers["n1"].Slow(t.Context(), "SELECT nextval('"+schema+".s')", nil, &next))
	if next != c.want || !strings.Contains(notes, c.note) || c.note == "" && notes != "" {
		t.Errorf("n1 gives %d, want %d; notes %q, want %q", next, c.want, notes, c.note)
	}
	var start int64
	must(t, job.Servers["n1"].Slow(t.Context(), "SELECT seqstart FROM pg_sequence WHERE seqrelid = '"+schema+".s'::regclass", nil, &start))
	if c.start != 0 && start != c.start {
		t.Errorf("n1 would restart at %d, want %d", start, c.start)
	}
}
