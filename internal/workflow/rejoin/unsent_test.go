package rejoin

import (
	"strings"
	"testing"

	"healer/internal/data/compare/conflict"
	"healer/planner"
)

// The subscription resumes at the transaction that needs an answer. It would write an earlier one over the newer row.
func TestUnsentTransactionsAreAppliedUpToAQuestion(t *testing.T) {
	t.Parallel()
	g := fencedOff(t)
	g.policy = conflict.Stop
	// A table's first change ends a batch, so these come first.
	g.commits("n1", `insert into t values (1, 'unsent'); update account set id = id where id = 2; update person set id = id where id = 2`)
	g.commits("n1", `update account set balance = 1 where id = 1`, `update person set name = 'old' where id = 1`,
		`insert into t values (3, 'waits'); insert into person values (6, 'of n1')`, `insert into t values (2, 'waits')`)
	g.commits("n2", `update account set balance = 2 where id = 1; update person set name = 'new' where id = 1; insert into person values (6, 'of n2')`)

	r := g.newRun()
	defer r.Close(g.ctx)
	readers := []string{"n2", "n3"}
	res, err := r.applyUnfence(g.ctx, planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n1", Survivors: readers, Readers: readers}, planner.Step{Node: "n2"})
	g.Must(err)
	if !strings.Contains(res.Evidence, "operator's decision") {
		t.Errorf("the step says %q, want a question", res.Evidence)
	}
	g.becomes("n2", `select least(apply_error_count, 1) from pg_stat_subscription_stats where subname = 'sub_n2_from_n1'`, "1")
	for query, want := range map[string]string{
		`select balance from account where id = 1`:   "2",
		`select name from person where id in (1, 6)`: "new, of n2",
		`select v from t`: "unsent",
	} {
		if got := g.Text("n2", `select string_agg(v::text, ', ' order by v) from (`+query+`) q(v)`); got != want {
			t.Errorf("%s returns %s, want %s", query, got, want)
		}
	}
}
