#!/bin/sh
# Runs stock pgbench on a local mesh, kills a node, and checks that the sums add up.
#
#   examples/pgbench/trial.sh --writers primary --commit quorum    # passes
#   examples/pgbench/trial.sh --writers all                        # fails, and says why

# Each transaction adds one amount to an account, a teller and a branch, and records it in the history.
sums="SELECT (SELECT sum(abalance) FROM pgbench_accounts) AS accounts,
             (SELECT sum(tbalance) FROM pgbench_tellers) AS tellers,
             (SELECT sum(bbalance) FROM pgbench_branches) AS branches,
             (SELECT sum(delta) FROM pgbench_history) AS history"
equal="SELECT count(*) FROM ($sums) s WHERE accounts = history AND tellers = history AND branches = history"

# Without --no-vacuum, each start of pgbench would empty the history.
exec "${HEALER:-healer}" chaos soak --runs 1 --nodes 3 \
	--setup 'pgbench --initialize --quiet' \
	--client 'pgbench --no-vacuum --client 2 --rate 50 --time 600' \
	--check "psql -X -c '$sums' && test \$(psql -XAt -c '$equal') = 1" \
	"$@"
