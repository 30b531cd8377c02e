package replay

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"healer/internal/data/carry/apply"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// plant writes a row as if another node had written it at a given time; the mesh does not
// forward it.
func (l *lab) plant(node, author string, at time.Time, sql string) {
	l.Helper()
	name := db.RepairPrefix + author
	l.Exec(node, `set session_replication_role = replica;
		select pg_replication_origin_create('`+name+`') where pg_replication_origin_oid('`+name+`') is null;
		select pg_replication_origin_session_setup('`+name+`');
		begin; select pg_replication_origin_xact_setup('0/1', '`+at.Format(time.RFC3339Nano)+`'); `+sql+`; commit;
		select pg_replication_origin_session_reset()`)
}

// committedAt is the commit timestamp that a server has of a row.
func (l *lab) committedAt(node, id string) time.Time {
	l.Helper()
	at, err := localpg.Value[time.Time](l.Context(), l.Mesh.Node(node),
		`select pg_xact_commit_timestamp(xmin) from t where id = '`+id+`'`)
	l.Must(err)
	return at.UTC()
}

// conflictCase is a write on the laggard that conflicts with a change of the gap: by n0,
// which loses a tie against the lost n1, or by n3, which wins it.
type conflictCase struct {
	row    string
	author string
	after  time.Duration // the lost node's commit
	kind   topology.ConflictKind
	// action is the result of the conflict, and value the row in the end, by policy; no
	// action means no conflict.
	action map[conflict.Resolution]string
	value  map[conflict.Resolution]string
}

// conflictCases are rows that the gap inserts ("ins ..."), updates or deletes in one
// transaction, with n3's writes of them.
func conflictCases() []conflictCase {
	const applied, kept, skipped = topology.ActionApplied, topology.ActionKept, topology.ActionSkipped
	by := func(luw, remote, local, first string) map[conflict.Resolution]string {
		return map[conflict.Resolution]string{conflict.LastUpdateWins: luw, conflict.ApplyRemote: remote, conflict.KeepLocal: local, conflict.FirstUpdateWins: first}
	}
	return []conflictCase{
		{"ins older", "n3", -time.Second, apply.InsertExists, by(applied, applied, kept, kept), by("F", "F", "T", "T")},
		{"ins newer", "n3", time.Second, apply.InsertExists, by(kept, applied, kept, applied), by("T", "F", "T", "F")},
		{"ins tie lost", "n0", 0, apply.InsertExists, by(applied, applied, kept, applied), by("F", "F", "T", "F")},
		{"ins tie won", "n3", 0, apply.InsertExists, by(kept, applied, kept, kept), by("T", "F", "T", "T")},
		{"upd older", "n3", -time.Second, apply.UpdateNewer, by("", "", "", ""), by("F", "F", "F", "F")},
		{"upd newer", "n3", time.Second, apply.UpdateNewer, by(kept, applied, kept, applied), by("T", "F", "T", "F")},
		{"upd tie lost", "n0", 0, apply.UpdateNewer, by("", "", "", ""), by("F", "F", "F", "F")},
		{"upd tie won", "n3", 0, apply.UpdateNewer, by(kept, applied, kept, applied), by("T", "F", "T", "F")},
		{"del older", "n3", -time.Second, apply.DeleteNewer, by("", "", "", ""), by("", "", "", "")},
		{"del newer", "n3", time.Second, apply.DeleteNewer, by(kept, applied, kept, applied), by("T", "", "T", "")},
		{"del tie lost", "n0", 0, apply.DeleteNewer, by("", "", "", ""), by("", "", "", "")},
		{"del tie won", "n3", 0, apply.DeleteNewer, by(kept, applied, kept, applied), by("T", "", "T", "")},
		{"upd earlier gone", "", -time.Second, apply.UpdateMissing, by(skipped, skipped, skipped, skipped), by("F", "F", "", "")},
		{"upd later gone", "", time.Second, apply.UpdateMissing, by(skipped, skipped, skipped, skipped), by("", "F", "", "F")},
		{"del gone", "", 0, apply.DeleteMissing, by(skipped, skipped, skipped, skipped), by("", "", "", "")},
	}
}

// gapOf returns the rows before the gap, and what F does to them.
func gapOf(cases []conflictCase) (seed, gap string) {
	for _, c := range cases {
		if !strings.HasPrefix(c.row, "ins") {
			seed += `insert into t values ('` + c.row + `', 'seed');`
		}
		switch c.row[:3] {
		case "ins":
			gap += `insert into t values ('` + c.row + `', 'F');`
		case "upd":
			gap += `update t set v = 'F' where id = '` + c.row + `';`
		default:
			gap += `delete from t where id = '` + c.row + `';`
		}
	}
	return seed, gap
}

// plantAll makes the other write of each case on n3.
func (l *lab) plantAll(cases []conflictCase, at time.Time) {
	l.Helper()
	for _, c := range cases {
		switch {
		case strings.HasSuffix(c.row, "gone"):
			l.plant("n3", "n3", at.Add(c.after), `delete from t where id = '`+c.row+`'`)
		case strings.HasPrefix(c.row, "ins"):
			l.plant("n3", c.author, at.Add(c.after), `insert into t values ('`+c.row+`', 'T')`)
		default:
			l.plant("n3", c.author, at.Add(c.after), `update t set v = 'T' where id = '`+c.row+`'`)
		}
	}
}

// TestConflicts has every kind of conflict under every policy that resolves it: the
// report names both writes as the servers have them, and the survivors end equal. Two of
// the policies do all that any of them does to a partition.
func TestConflicts(t *testing.T) {
	t.Parallel()
	cases := conflictCases()
	seed, gap := gapOf(cases)
	for _, policy := range []conflict.Resolution{conflict.LastUpdateWins, conflict.ApplyRemote, conflict.KeepLocal, conflict.FirstUpdateWins} {
		for name, start := range map[string]func(*testing.T, string) *lab{"plain": plainLab, "partitioned": partitionedLab} {
			if name == "partitioned" && policy != conflict.LastUpdateWins && policy != conflict.ApplyRemote {
				continue
			}
			t.Run(string(policy)+"/"+name, func(t *testing.T) {
				if name != "plain" || policy != conflict.LastUpdateWins {
					pgtest.Exhaustive(t)
				}
				t.Parallel()
				l := start(t, seed)
				l.conflicts = policy
				l.Exec("n1", `begin; insert into t values ('marker', 'F'); `+gap+` commit`)
				l.lose()
				at := l.committedAt("n2", "marker")
				l.plantAll(cases, at)
				report, verified := l.heal()
				l.compareConflicts(report, cases, at)
				for _, c := range cases {
					for _, n := range []string{"n2", "n3"} {
						if got := l.Text(n, `select coalesce((select v from t where id = '`+c.row+`'), '')`); got != c.value[policy] {
							t.Errorf("%s: row %q is %q, want %q", n, c.row, got, c.value[policy])
						}
					}
				}
				l.same("t")
				l.repairsReported(verified, at)
			})
		}
	}
}

func plainLab(t *testing.T, seed string) *lab {
	t.Helper()
	return newLab(t, []string{`create table t (id text primary key, v text)`}, seed)
}

// partitionedLab publishes the partitioned table as one, and not its partitions.
func partitionedLab(t *testing.T, seed string) *lab {
	t.Helper()
	l := newLab(t, []string{
		`create table t (id text primary key, v text) partition by hash (id)`,
		`create table t0 partition of t for values with (modulus 2, remainder 0)`,
		`create table t1 partition of t for values with (modulus 2, remainder 1)`,
	})
	for _, n := range l.Mesh.Names() {
		l.Exec(n, `alter publication `+localpg.Publication+` set (publish_via_partition_root = true)`)
	}
	for _, n := range l.survivors() {
		for _, p := range l.Mesh.Names() {
			if n != p && (n != "n3" || p != "n1") { // that stream is interrupted
				l.Exec(n, `alter subscription `+localpg.SubscriptionName(n, p)+` refresh publication with (copy_data = false)`)
			}
		}
	}
	l.tables = []topology.TableName{{Schema: "public", Name: "t"}}
	for _, n := range l.Mesh.Names() {
		l.plant(n, "n1", time.Now().Add(-time.Hour), seed)
	}
	return l
}

// compareConflicts expects exactly the conflicts of the cases in the report.
func (l *lab) compareConflicts(report apply.Report, cases []conflictCase, at time.Time) {
	l.Helper()
	var want []topology.RowConflict
	counts := map[topology.ConflictKind]int64{}
	for _, c := range cases {
		action := c.action[l.conflicts]
		if action == "" {
			continue
		}
		w := topology.RowConflict{
			Kind: c.kind, Table: "public.t", Key: map[string]string{"id": c.row}, Node: "n3",
			Remote: topology.RowWrite{Node: "n1", At: at}, LSN: report.To, Action: action,
		}
		if c.author != "" {
			w.Local = &topology.RowWrite{Node: c.author, At: at.Add(c.after)}
		}
		want = append(want, w)
		counts[c.kind]++
	}
	got := slices.Clone(report.Conflicts.Rows)
	for i := range got {
		if got[i].LSN <= report.From || got[i].LSN > report.To {
			l.Errorf("%v has the transaction %s, not one of (%s, %s]", got[i].Key, got[i].LSN, report.From, report.To)
		}
		got[i].LSN = report.To
	}
	order := func(a, b topology.RowConflict) int { return strings.Compare(a.Key["id"], b.Key["id"]) }
	slices.SortFunc(got, order)
	slices.SortFunc(want, order)
	if diff := cmp.Diff(want, got); diff != "" {
		l.Errorf("conflicts (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(counts, report.Tables[0].Conflicts); diff != "" {
		l.Errorf("counts (-want +got):\n%s", diff)
	}
	if got := report.Conflicts.Total(); got != int64(len(want)) {
		l.Errorf("%d conflicts in all, want %d", got, len(want))
	}
}

// repairsReported expects an entry for each repair, with the winning write as the
// repaired server has it now.
func (l *lab) repairsReported(report bykey.VerifyReport, at time.Time) {
	l.Helper()
	if got := report.Conflicts.Total(); got != report.Repaired || got == 0 {
		l.Errorf("%d repairs are reported, %d were made", got, report.Repaired)
	}
	for _, c := range report.Conflicts.Rows {
		if c.Action == topology.ActionDeleted {
			continue
		}
		if got := l.committedAt(c.Node, c.Key["id"]); !got.Equal(c.Remote.At) {
			l.Errorf("%s: row %v was committed at %s, reported as %s", c.Node, c.Key, got, c.Remote.At)
		}
		if c.Local != nil && !c.Local.At.Equal(at) {
			l.Errorf("%s: row %v was replaced from %+v, the gap wrote it at %s", c.Node, c.Key, c.Local, at)
		}
	}
}

// TestConflictStops has a gap with one conflict in each transaction: the replay stops
// before each one and names both writes, until it is resolved by hand.
func TestConflictStops(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	cases := slices.DeleteFunc(conflictCases(), func(c conflictCase) bool { return c.row == "del gone" })
	seed, _ := gapOf(cases)
	l := newLab(t, []string{`create table t (id text primary key, v text)`}, seed)
	l.conflicts = conflict.Stop
	for i, c := range cases {
		_, one := gapOf([]conflictCase{c})
		l.Exec("n1", fmt.Sprintf(`begin; insert into t values ('marker %d', 'F'); %s commit`, i, one))
	}
	l.lose()
	var at []time.Time
	for i, c := range cases {
		at = append(at, l.committedAt("n2", fmt.Sprint("marker ", i)))
		l.plantAll([]conflictCase{c}, at[i])
	}
	for i, c := range cases {
		if c.action[conflict.LastUpdateWins] == "" {
			continue // no conflict
		}
		before := l.progress("n3")
		report, _, err := l.replay()
		var f *topology.Fault
		if !errors.As(err, &f) || f.Code != "conflict_stopped" || f.Class != topology.Permanent || f.Hint == "" ||
			!strings.Contains(err.Error(), string(c.kind)+", because recovery.conflicts is set to stop at it: row (id="+c.row+"), written by n1 at "+db.Timestamp(keyset.Micros(at[i]))) ||
			(c.author != "" && !strings.Contains(err.Error(), "was changed on this node by "+c.author+" at ")) {
			t.Fatalf("%s: error is %v", c.row, err)
		}
		if n := len(report.Conflicts.Rows); n != 1 || report.Conflicts.Rows[0].Action != topology.ActionStopped ||
			report.Conflicts.Rows[0].Key["id"] != c.row {
			t.Errorf("%s: conflicts are %+v", c.row, report.Conflicts)
		}
		if got := l.Text("n3", fmt.Sprintf(`select count(*)::text from t where id = 'marker %d'`, i)); got != "0" {
			t.Errorf("%s: the transaction that stopped is there", c.row)
		}
		if got := l.progress("n3"); i > 0 && got < before {
			t.Errorf("%s: progress went from %s back to %s", c.row, before, got)
		}
		// Resolved by hand, as if the other write had not happened.
		l.plant("n3", "n1", at[i].Add(-time.Hour), `delete from t where id = '`+c.row+`'`)
		if !strings.HasPrefix(c.row, "ins") {
			l.plant("n3", "n1", at[i].Add(-time.Hour), `insert into t values ('`+c.row+`', 'seed')`)
		}
	}
	// A write by the source over the gap's row, which the laggard skipped.
	l.Exec("n2", `update t set v = 'later' where id = 'marker 0'`)
	report, touched, err := l.replay()
	l.Must(err)
	if report.Conflicts.Total() != 0 {
		t.Errorf("conflicts are left: %+v", report.Conflicts)
	}
	l.Exec("n3", hidden+`update t set v = 'other' where id = 'marker 1'`)
	verified, err := l.verify(touched)
	var f *topology.Fault
	if !errors.As(err, &f) || f.Code != "conflict_stopped" || !strings.Contains(err.Error(), "public.t(id=marker 1)") {
		t.Errorf("verification: %v", err)
	}
	if verified.Repaired != 0 || verified.Conflicts.Total() != verified.Differing {
		t.Errorf("verification: %+v", verified)
	}
	if got := l.Text("n2", `select v from t where id = 'marker 1'`); got != "F" {
		t.Errorf("the row was repaired to %q", got)
	}
}

// TestManyConflicts has a gap of many transactions, half of which conflict with a later
// row. All are counted once, the first thousand are listed in order, and programs list
// the same as row-by-row changes.
func TestManyConflicts(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const n = 3000
	for _, policy := range []conflict.Resolution{conflict.LastUpdateWins, conflict.ApplyRemote, conflict.KeepLocal} {
		t.Run(string(policy), func(t *testing.T) {
			t.Parallel()
			l := newLab(t, []string{`create table t (id int primary key, v text)`},
				fmt.Sprintf(`insert into t select i, 'seed' from generate_series(1, %d) i`, n))
			l.conflicts = policy
			l.Exec("n1", fmt.Sprintf(`do $$ begin for i in 1..%d loop update t set v = 'F' where id = i; commit; end loop; end $$`, n))
			l.lose()
			later := l.committedAt("n2", fmt.Sprint(n)).Add(time.Minute)
			l.plant("n3", "n3", later, `update t set v = 'T' where id % 2 = 0`)
			report, touched, err := l.replay()
			l.Must(err)
			action := map[conflict.Resolution]string{conflict.LastUpdateWins: topology.ActionKept, conflict.ApplyRemote: topology.ActionApplied, conflict.KeepLocal: topology.ActionKept}[policy]
			want := []topology.ConflictCount{{Table: "public.t", Kind: apply.UpdateNewer, Action: action, Count: n / 2}}
			if diff := cmp.Diff(want, report.Conflicts.Counts); diff != "" {
				t.Errorf("counts (-want +got):\n%s", diff)
			}
			if report.Applied != n || report.Rows != n {
				t.Errorf("applied %d transactions with %d rows, want %d", report.Applied, report.Rows, n)
			}
			if got := len(report.Conflicts.Rows); got != topology.ListedConflicts {
				t.Fatalf("%d conflicts are listed", got)
			}
			for i, c := range report.Conflicts.Rows {
				id := fmt.Sprint(2 * (i + 1))
				if c.Key["id"] != id || !c.Local.At.Equal(later) || c.Local.Node != "n3" || c.Remote.Node != "n1" {
					t.Fatalf("conflict %d is %+v, want that of row %s", i, c, id)
				}
				if i%100 == 0 && !c.Remote.At.Equal(l.committedAt("n2", id)) {
					t.Errorf("row %s: n1's write is reported as of %s", id, c.Remote.At)
				}
			}
			verified, err := l.verify(touched)
			l.Must(err)
			wantDiffering := int64(n / 2)
			if policy == conflict.ApplyRemote {
				wantDiffering = 0
			}
			if verified.Differing != wantDiffering || verified.Conflicts.Total() != wantDiffering {
				t.Errorf("verification: %+v", verified.Tables)
			}
			l.same("t")
		})
	}
}

// TestFailoverWritesAreKept: no policy reverts a write that an application made on a
// survivor over the gap's.
func TestFailoverWritesAreKept(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for _, policy := range []conflict.Resolution{conflict.LastUpdateWins, conflict.ApplyRemote, conflict.KeepLocal} {
		t.Run(string(policy), func(t *testing.T) {
			t.Parallel()
			l := newLabOf(t, 4, []string{`create table t (id text primary key, v text)`}, `insert into t values ('old', 'seed'), ('gone', 'seed')`)
			l.conflicts = policy
			l.Exec("n1", `insert into t values ('new', 'F'), ('deleted', 'F')`)
			l.Exec("n1", `update t set v = 'F' where id in ('old', 'gone')`)
			l.lose()
			// n3 and n4 lack the rows, and skip what n2 does to them.
			l.Exec("n2", `update t set v = 'after' where id = 'new'`)
			l.Exec("n2", `delete from t where id = 'deleted'`)
			// They have these rows, and apply n2's writes before F's older ones.
			l.Exec("n2", `update t set v = 'after' where id = 'old'`)
			l.Exec("n2", `delete from t where id = 'gone'`)
			l.CaughtUp("n2", "n3", "n4")
			var all []*keyset.Touched
			for _, n := range []string{"n3", "n4"} {
				_, touched, err := l.replayTo(n)
				l.Must(err)
				all = append(all, touched)
			}
			_, err := l.verify(all...)
			l.Must(err)
			for _, n := range l.survivors() {
				if got := l.Text(n, `select string_agg(id || '=' || v, ' ' order by id) from t`); got != "new=after old=after" {
					t.Errorf("%s has %q", n, got)
				}
			}
		})
	}
}
