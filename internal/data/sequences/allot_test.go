package sequences_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"healer/internal/data/sequences"
	"healer/postgres"
)

// pattern is how n2 and n3 define a sequence, with # for the node's number. n1 is new.
type pattern struct {
	options           string
	collides, crowded bool
}

func patterns() map[string]pattern {
	return map[string]pattern{
		"serial":      {"", true, true},
		"small":       {"AS smallint", true, true},
		"outlier":     {"AS int", true, true},
		"down":        {"INCREMENT -1", true, true},
		"wraps":       {"MAXVALUE 100000000 CYCLE", true, true},
		"down_wraps":  {"INCREMENT -1 MINVALUE -100000000 CYCLE", true, true},
		"no_step":     {"START #", true, true},
		"no_start":    {"INCREMENT 50", true, true},
		"other_steps": {"INCREMENT #", true, true},
		"classes":     {"START # INCREMENT 3", false, false},
		"down_class":  {"START -# INCREMENT -3", false, false},
		"full":        {"START # INCREMENT 2", false, true},
		"ranges":      {"START #000000", false, false},
		"down_ranges": {"START -#000000 INCREMENT -1", false, false},
		"bounded":     {"MINVALUE #0000 MAXVALUE #9999", false, false},
		"type_ends":   {"AS smallint START #0000", false, true},
		"positions":   {"; ALTER SEQUENCE s RESTART #000000", false, true},
	}
}

// check follows the advice, and lets all nodes insert: a primary key that has the numbers of all judges it.
func (p pattern) check(t *testing.T, schema string, job sequences.Job) {
	ctx := t.Context()
	exec := func(node, sql string) { t.Helper(); must(t, job.Servers[node].Exec(ctx, sql, postgres.Simple)) }
	insert := func(node string, count int) {
		var ids []int64
		must(t, job.Servers[node].JSON(ctx, &ids, fmt.Sprintf("SELECT jsonb_agg(nextval('%s.s')) FROM generate_series(1, %d)", schema, count)))
		for _, s := range job.Servers {
			must(t, s.Exec(ctx, "INSERT INTO "+schema+".t SELECT unnest($1::bigint[])", ids))
		}
	}
	for node, like := range map[string]string{"n1": "2", "n2": "2", "n3": "3"} {
		exec(node, fmt.Sprintf("CREATE SCHEMA %s; SET LOCAL search_path = %[1]s; CREATE SEQUENCE s %s; %s", schema, strings.ReplaceAll(p.options, "#", like), plain))
	}
	insert("n2", 3000)
	if strings.HasSuffix(schema, "outlier") {
		for node := range job.Servers {
			exec(node, "INSERT INTO "+schema+".t VALUES (2147483647)")
		}
	}
	old := job
	old.Node, old.Peers = "n2", []string{"n3"}
	found, err := sequences.Collisions(ctx, old)
	must(t, err)
	got, err := sequences.Allot(ctx, job)
	must(t, err)
	if len(found) > 0 != p.collides || len(got.Crowded) > 0 != p.crowded {
		t.Fatalf("collisions %+v, allotment %+v", found, got)
	}
	insert("n2", 100) // the advice is not followed at once
	for _, c := range got.Crowded {
		for node, sql := range c.SQL {
			exec(node, sql)
		}
	}
	got, err = sequences.Allot(ctx, job)
	must(t, err)
	exec("n1", strings.Join(got.SQL, ";"))
	_, err = sequences.Advance(ctx, job)
	must(t, err)
	for _, node := range slices.Repeat([]string{"n1", "n2", "n3"}, 2) {
		insert(node, 50)
	}
	found, err = sequences.Collisions(ctx, job)
	must(t, err)
	again, err := sequences.Allot(ctx, job)
	if err != nil || len(found)+len(again.SQL)+len(again.Crowded) > 0 {
		t.Errorf("afterwards: collisions %+v, allotment %+v, %v", found, again, err)
	}
	if strings.HasSuffix(schema, "wraps") {
		checkWrap(t, schema, job)
	}
	for node := range job.Servers { // as TRUNCATE ... RESTART IDENTITY does
		exec(node, fmt.Sprintf("TRUNCATE %s.t; ALTER SEQUENCE %[1]s.s RESTART", schema))
	}
	for node := range job.Servers {
		insert(node, 50)
	}
}

// checkWrap lets the sequence start over on each node, where it has to stay on its offset.
func checkWrap(t *testing.T, schema string, job sequences.Job) {
	for node, server := range job.Servers {
		var got [3]int64
		must(t, server.JSON(t.Context(), &got, fmt.Sprintf(`SELECT jsonb_build_array(nextval(seqrelid),
			setval(seqrelid, CASE WHEN seqincrement > 0 THEN seqmax ELSE seqmin END), nextval(seqrelid)) FROM pg_sequence WHERE seqrelid = '%s.s'::regclass`, schema)))
		if (got[0]-got[2])%10 != 0 {
			t.Errorf("%s gives %d, and %d once it has started over", node, got[0], got[2])
		}
	}
}
