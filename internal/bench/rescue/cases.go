package main

import (
	"fmt"
	"math"
	"strings"
)

// workload is a gap: what the lost node committed after the laggard's progress.
type workload struct {
	// name has a place for n.
	name string
	// seed returns the number of rows that all nodes had before the gap. It is nil for an empty table.
	seed func(n int) int
	// gap makes the gap, with n transactions or rows as the name says.
	gap func(n int) string
	n   int
	// partitions, unless 0, splits the table into that many, which are replicated as separate tables.
	partitions int
	// bare is the least SQL that writes as much, with a replication origin's LSN and timestamp. It may be nil.
	bare func(n int) string
}

const plainTable = `create table t (id int primary key, v int not null, note text)`

const bareCommit = `found := pg_replication_origin_xact_setup('0/1', '2020-01-01') is null; commit;`

// workloads returns the gaps that are measured.
func workloads() []workload {
	return []workload{
		{
			name: "%d transactions of 1 insert", n: 100_000,
			gap: func(n int) string {
				return loop(n, `insert into t values (i, i, 'row ' || i); commit;`)
			},
			bare: func(n int) string {
				return loop(n, `insert into public.t values (i, i, 'row 50000');`+bareCommit)
			},
		},
		{
			// The table is small enough to tempt the planner to scan it.
			name: "%d transactions of 2 updates", n: 25_000,
			seed: func(int) int { return 5000 },
			gap: func(n int) string {
				return loop(n, `update t set v = v - 1 where id = 1 + i % 2500;
					update t set v = v + 1 where id = 5000 - i % 2500; commit;`)
			},
			bare: func(n int) string {
				return loop(n, `update public.t set v = i where id in (1 + i % 2500, 5000 - i % 2500);`+bareCommit)
			},
		},
		{
			name: "%d transactions of 10 mixed changes", n: 25_000,
			seed: func(n int) int { return 6 * n },
			gap:  mixed,
		},
		{
			name: "%d such transactions on 60 tables", n: 25_000, partitions: 60,
			seed: func(n int) int { return 6 * n },
			gap:  mixed,
		},
		{
			name: "%d transactions of 1000 inserts", n: 500,
			gap: func(n int) string {
				return loop(n, `insert into t select j, i, 'row ' || j from generate_series(i * 1000, i * 1000 + 999) j; commit;`)
			},
		},
		{
			name: "1 transaction of %d inserts", n: 500_000,
			gap: oneInsert,
		},
		{
			name: "1 transaction of %d updates, then as many deletes", n: 250_000,
			seed: func(n int) int { return 2 * n },
			gap: func(n int) string {
				return fmt.Sprintf(`begin; update t set v = v + 1, note = 'changed' where id <= %d;
					delete from t where id > %[1]d; commit`, n)
			},
		},
	}
}

// mixed takes turns at new rows, and updates and deletes of the seed's rows.
func mixed(n int) string {
	return loop(n, `
		insert into t values (1000000 + i * 4, i, 'new ' || i);
		update t set v = -i where id = i * 6;
		insert into t values (1000001 + i * 4, i, 'new ' || i);
		update t set note = 'changed ' || i where id = i * 6 - 1;
		delete from t where id = i * 6 - 2;
		insert into t values (1000002 + i * 4, i, null);
		update t set v = i, note = null where id = i * 6 - 3;
		update t set v = v + 1 where id = 1000000 + i * 4;
		insert into t values (1000003 + i * 4, i, 'new ' || i);
		delete from t where id = i * 6 - 4;
		commit;`)
}

func oneInsert(n int) string {
	return fmt.Sprintf(`insert into t select i, i, 'row ' || i from generate_series(1, %d) i`, n)
}

// loop returns a DO block that repeats SQL, with i from 1 to n.
func loop(n int, body string) string {
	return fmt.Sprintf(`do $$ begin for i in 1..%d loop %s end loop; end $$`, n, body)
}

// tables returns the SQL that creates the workload's tables, and the names of those that have rows.
func (w workload) tables() (sql string, names []string) {
	if w.partitions == 0 {
		return plainTable, []string{"t"}
	}
	const partition = `create table t%[1]d partition of t for values with (remainder %[1]d, modulus %[2]d)`
	statements := []string{plainTable + ` partition by hash (id)`}
	for i := range w.partitions {
		statements = append(statements, fmt.Sprintf(partition, i, w.partitions))
		names = append(names, fmt.Sprint("t", i))
	}
	return strings.Join(statements, "; "), names
}

// scaled returns n times the factor, at least 1.
func (w workload) scaled(factor float64) int {
	return int(math.Max(1, math.Round(float64(w.n)*factor)))
}
