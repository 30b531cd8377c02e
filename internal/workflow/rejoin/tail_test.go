package rejoin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/mesh"
	"healer/internal/rules/term"
	"healer/internal/sql/keyset"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/mark"
	"healer/topology"
)

const changedBalances = `select * from account where balance <> 1000`

// The tail meets the new history in every way, and nothing of it stays.
func TestTailOfTheOnlyWriterIsTakenBack(t *testing.T) {
	t.Parallel()
	d := depose(t, true, `insert into t values (1, 'a'), (2, 'b')`)
	d.commits("n1", transfer(1, 2, 100), `delete from account where id in (4, 5)`, `update account set id = 60 where id = 6`,
		`insert into person values (4, 'same id'), (5, 'dee'), (6, 'alone'); insert into pet values (1, 4), (2, 6)`,
		`update person set name = 'eve' where id = 1`, `delete from note; insert into note values ('unsent')`, `truncate t`)
	d.commits("n2", transfer(2, 3, 10), transfer(4, 7, 1), `insert into person values (4, 'new'), (7, 'dee'), (8, 'eve')`,
		`insert into pet values (3, 4)`, `insert into note values ('new')`, `update t set v = 'c' where id = 2`)
	d.Exec("n1", transfer(3, 9, 5)) // later than the new primary's write
	d.rejoin("0 applied and 8 left out")
	d.have(changedBalances, "2,990 3,1010 4,999 7,1001")
	d.have(`select id from account`, "1 2 3 4 5 6 7 8 9")
	d.have(`select * from person`, "1,ann 2,bob 3,cy 4,new 7,dee 8,eve")
	d.have(`select * from pet`, "3,4")
	d.have(`select * from note`, "new old old")
	d.have(`select * from t where id < 9`, "1,a 2,c")
	want := []string{
		"discarded [1] [1 900]", "discarded [2] [2 1100]", "added [4] []", "added [5] []", "added [6] []", "discarded [60] [60 1000]",
		"discarded [3] [3 995]", "discarded [9] [9 1005]",
	}
	if got := d.leftOut("account"); !slices.Equal(got, want) {
		t.Errorf("saved: %q, want %q", got, want)
	}
}

// Transactions count up to the first that meets a newer write.
func TestTailCountsByTransaction(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	d := depose(t, false)
	d.commits("n1", transfer(4, 5, 7), transfer(5, 6, 1), `insert into pet values (1, 1); insert into person values (4, 'dee'); update pet set owner = 4`,
		`update account set id = 70 where id = 7; insert into note values ('sent late'); delete from person where id = 3`,
		transfer(1, 2, 100), transfer(1, 8, 50))
	d.Exec("n2", transfer(2, 3, 10))
	d.rejoin("4 applied and 2 left out (saved, see healer repairs list; applying stopped because " + string(conflict.WrittenSince))
	d.have(changedBalances, "2,990 3,1010 4,993 5,1006 6,1001")
	d.have(`select id from account where id > 6`, "8 9 70")
	d.have(`select * from person`, "1,ann 2,bob 4,dee")
	d.have(`select * from pet`, "1,4")
	d.have(`select * from note`, `old old "sent late"`)
}

// In each term one transaction is left out, with the transfer that is part of it.
func TestTailBreaksNoConstraint(t *testing.T) {
	t.Parallel()
	pgtest.Exhaustive(t)
	for name, c := range map[string]struct{ unsent, since, why, rows string }{
		"name":     {`insert into person values (4, 'dee')`, `insert into person values (5, 'dee')`, "duplicate key", "1,ann, 2,bob, 3,cy, 5,dee,"},
		"parent":   {`insert into pet values (1, 1)`, `delete from person where id = 1`, "foreign key pet_owner_fkey", "2,bob, 3,cy,"},
		"child":    {`delete from person where id = 1`, `insert into pet values (1, 1)`, "foreign key pet_owner_fkey", "1,ann,1 2,bob, 3,cy,"},
		"deleted":  {`update person set name = 'x' where id = 1`, `delete from person where id = 1`, string(conflict.WrittenSince), "2,bob, 3,cy,"},
		"truncate": {`truncate person, pet`, `select`, string(conflict.Truncates), "1,ann, 2,bob, 3,cy,"},
		"large":    {`insert into person select i, i from generate_series(10, 6000) i`, `select`, string(conflict.TooLarge), "1,ann, 2,bob, 3,cy,"},
		"column":   {`alter table person add age int; insert into person values (4, 'dee', 7)`, `select`, string(conflict.OtherShape), "1,ann, 2,bob, 3,cy,"},
	} {
		t.Run(name, func(t *testing.T) {
			d := depose(t, false)
			d.Exec("n1", transfer(1, 2, 100)+"; "+c.unsent)
			d.Exec("n3", c.since)
			d.rejoin(c.why)
			d.have(changedBalances, "")
			d.have(`select p.id, name, pet.id from person p full join pet on owner = p.id`, c.rows)
		})
	}
}

// dying is the engine of an agent that is killed at one of its calls.
type dying struct {
	Engine
	mu    sync.Mutex
	calls int
}

var errKilled = &topology.Fault{Class: topology.Transient, Code: "killed", Err: errors.New("killed")}

func (e *dying) alive() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.calls--
	if e.calls < 0 {
		return errKilled
	}
	return nil
}

func (e *dying) Barrier(ctx context.Context, pairs []engine.Pair) error {
	return errors.Join(e.alive(), e.Engine.Barrier(ctx, pairs))
}

func (e *dying) Flush(ctx context.Context, node string) (topology.LSN, error) {
	lsn, err := e.Engine.Flush(ctx, node)
	return lsn, errors.Join(err, e.alive())
}

func (e *dying) TakeOverFenced(ctx context.Context, node string, sub topology.Subscription, fence topology.Fence) error {
	if err := e.alive(); err != nil {
		return err
	}
	return e.Engine.TakeOverFenced(ctx, node, sub, fence)
}

// Each run gets one call further than the last. The survivors never have half a transfer.
func TestTailOutlastsItsAgents(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	d := depose(t, false)
	d.commits("n1", transfer(4, 5, 7), transfer(1, 2, 100), `insert into t values (1, 'unsent')`)
	d.Exec("n2", transfer(2, 3, 10))
	d.reconnect()
	for calls := 0; ; calls++ {
		d.engine = &dying{Engine: d.Engine, calls: calls}
		_, err := d.run("n2", "n3")
		for _, n := range []string{"n2", "n3"} {
			if got := d.Text(n, `select (sum(balance) + (select count(*) from t))::text from account`); got != "9000" {
				t.Fatalf("after %d calls %s has a total of %s", calls, n, got)
			}
		}
		if !errors.Is(err, errKilled) {
			d.Must(err)
			break
		}
	}
	d.have(changedBalances, "2,990 3,1010 4,993 5,1007")
	d.have(`select * from t`, "")
	d.settled()
	if got := d.leftOut("t"); len(got) != 1 {
		t.Errorf("saved: %q, want it once", got)
	}
}

// n3 is away while the tail is decided. It gets what counts of it, and what n1 has written since its return.
func TestTailReachesAnAbsentSurvivor(t *testing.T) {
	t.Parallel()
	pgtest.Exhaustive(t)
	d := depose(t, false)
	d.commits("n1", transfer(4, 5, 7), transfer(1, 2, 100))
	d.Exec("n2", transfer(2, 3, 10))
	d.reconnect()
	d.lost = []string{"n3"}
	_, err := d.run("n2")
	d.Must(err)
	d.Exec("n1", transfer(8, 9, 1))
	d.lost = nil
	_, err = d.run("n3")
	d.Must(err)
	d.have(changedBalances, "2,990 3,1010 4,993 5,1007 8,999 9,1001")
	d.settled()
}

// A kept transaction meets a row that n3 wrote while it was cut off. Both rows stay if the operator follows the remedy.
func TestTailRemovesNoDuplicateUnderThePolicyStop(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	d := depose(t, false)
	d.policy = conflict.Stop
	d.Exec("n2", `alter subscription sub_n2_from_n3 disable`)
	d.becomes("n3", `select count(*) from pg_replication_slots where active`, "0")
	d.Exec("n3", `insert into person values (30, 'dee')`)
	d.commits("n1", `insert into person values (10, 'dee')`, transfer(1, 2, 100), `alter subscription sub_n1_from_n2 enable`)
	d.Exec("n2", transfer(2, 3, 10))
	d.lost = []string{"n3"}
	_, err := d.run("n2")
	d.Must(err)

	d.lost = nil
	if _, err := d.run("n3"); !postgres.Is(err, "duplicate_undecided") {
		t.Fatalf("the rejoin ends with %v, want a question", err)
	}
	d.Exec("n3", `update person set name = 'di' where id = 30`)
	d.Exec("n2", `alter subscription sub_n2_from_n3 enable`)
	d.reconnect()
	_, err = d.run("n3")
	d.Must(err)
	d.have(`select * from person where id > 3`, "10,dee 30,di")
	d.have(changedBalances, "2,990 3,1010")
	d.settled()
}

// n3 was never fenced off, and its apply worker gets the tail. That spreads no further.
func TestTailIsTakenBackFromAnUnfencedSurvivor(t *testing.T) {
	t.Parallel()
	pgtest.Exhaustive(t)
	d := depose(t, false)
	d.commits("n1", transfer(1, 2, 100), `insert into t values (1, 'unsent')`)
	d.Exec("n2", transfer(2, 3, 10))
	d.reconnect()
	d.lost = []string{"n3"}
	_, err := d.run("n2")
	d.Must(err)
	fence, _ := d.Engine.Observe(d.ctx, "n3").FenceOf("n1")
	d.Must(d.Engine.Unfence(d.ctx, "n3", fence))
	d.lost = nil
	_, err = d.run("n3")
	d.Must(err)
	d.have(changedBalances, "2,990 3,1010")
	d.have(`select * from t`, "")
	d.settled()
}

// The tail has deleted a counter, which the new primary never stops updating.
func TestTailDeletesABusyRow(t *testing.T) {
	t.Parallel()
	pgtest.Exhaustive(t)
	d := depose(t, true)
	d.Exec("n1", `delete from account where id = 1`)
	d.reconnect()
	stop, counted := make(chan struct{}), make(chan int)
	go func() {
		conn, err := d.Servers["n2"].Session(d.ctx)
		count := 0
		for ; err == nil; count++ {
			select {
			case <-stop:
				err = errors.Join(errKilled, conn.Close(d.ctx))
			default:
				err = conn.Exec(d.ctx, `update public.account set balance = balance + 1 where id = 1`).Close()
			}
		}
		counted <- count - 1
	}()
	_, err := d.run("n2", "n3")
	close(stop)
	count := <-counted
	d.Must(err)
	d.settled()
	d.have(changedBalances, fmt.Sprintf("1,%d", 1000+count))
}

// n1 was only cut off from its readers, and has gone on applying their changes. Its own write is the later one, and only its
// log still has it. The continuous comparison must not put it back.
func TestTailOfARunningServerStaysOut(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	d := depose(t, true, `update account set balance = 1000 where id = 2`)
	d.Exec("n2", transfer(2, 3, 10))
	d.Exec("n1", transfer(1, 2, 100))
	at := d.Text("n1", `select (extract(epoch from pg_xact_commit_timestamp(xmin)) * 1000000 - 946684800000000)::bigint::text from account where id = 2`)
	d.reconnect()
	d.Arrives(d.ctx, "n2", "n1")
	d.Exec("n1", transfer(3, 4, 5)) // it builds on the new primary's write
	d.rejoin("2 left out")

	rows := bykey.Overwritten{Author: "n1", At: map[string]int64{}, RowSet: bykey.RowSet{
		Table: topology.TableName{Schema: "public", Name: "account"}, KeyColumns: []string{"id"}, Keys: []keyset.Key{{"2"}},
	}}
	var err error
	rows.At[rows.Keys[0].ID()], err = strconv.ParseInt(at, 10, 64)
	d.Must(err)
	d.repair(rowsync.Overwritten(nil, rows))
	d.have(changedBalances, "2,990 3,1010")
}

// repair does what the continuous comparison would.
func (d *deposed) repair(rows rowsync.Scope) {
	_, err := rowsync.Run(d.ctx, mesh.New(d.Engine, d.Servers).Group(d.Engine.ObserveAll(d.ctx)), rows, rowsync.Mode{
		Permit:  d.Repairs.Begin(repairs.Purpose{Work: permit.Verify}),
		Options: rowsync.Options{Repair: true, Found: func(bykey.RowSet, bykey.Divergence) {}},
	})
	d.Must(err)
}

// The new primary's write has overwritten the tail's on n1. A merge by column must not find that in n1's log.
func TestTailIsNotMergedByColumn(t *testing.T) {
	t.Parallel()
	pgtest.Exhaustive(t)
	d := depose(t, false, `insert into pair values (1, 0, 0)`)
	d.Config.ByColumn = []topology.TableName{{Schema: "public", Name: "pair"}}
	d.Exec("n1", `update pair set a = 1`)
	d.Exec("n2", `update pair set b = 2`)
	d.rejoin("1 left out")
	d.repair(rowsync.Rows(nil, bykey.RowSet{Table: d.Config.ByColumn[0], KeyColumns: []string{"id"}, Keys: []keyset.Key{{"1"}}}))
	d.have(`select * from pair`, "1,0,2")
}

// n1's backlog stops at a column that it gets only after its rejoin.
func TestTailIsTakenBackAheadOfAStoppedBacklog(t *testing.T) {
	t.Parallel()
	pgtest.Exhaustive(t)
	d := depose(t, true)
	d.Exec("n1", transfer(1, 2, 100))
	for _, n := range []string{"n3", "n2"} {
		d.Exec(n, `alter table t add w int`)
	}
	d.commits("n2", `insert into t values (1, 'new', 1)`, transfer(2, 3, 10))
	d.reconnect()
	go func() {
		for len(d.Engine.Observe(d.ctx, "n3").Fences) > 0 {
			<-time.After(100 * time.Millisecond)
		}
		_, _ = d.Mesh.Node("n1").Exec(d.ctx, `alter table t add w int`)
	}()
	d.rejoin("1 left out")
	d.have(changedBalances, "2,990 3,1010")
}

func TestTailOfAMillionRows(t *testing.T) {
	t.Parallel()
	pgtest.Exhaustive(t)
	d := depose(t, false, `insert into t select i, 'old' from generate_series(1001, 1001000) i`)
	d.Exec("n1", `update t set v = 'unsent'`)
	d.Exec("n2", `update t set v = 'new' where id % 1000 = 0`)
	began := time.Now()
	d.rejoin(string(conflict.TooLarge))
	t.Log(time.Since(began))
	d.have(`select v, count(*) from t where id > 1000 group by v`, "new,1000 old,999000")
}

// n3 has applied two terms out of order. Its versions are the later ones, and still lose.
func TestUnsettledNodeIsNoSource(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	d := depose(t, true)
	d.rejoin("0 left out")
	from, err := d.Engine.Flush(d.ctx, "n2")
	d.Must(err)
	d.Exec("n2", `select pg_replication_origin_create($1)`, mark.OwedRowsOf(d.Servers["n2"].Database(), "n3", "n3")+term.Behind{From: from, Predecessor: "n1", Successor: "n2"}.Rows())
	d.Must(d.Engine.Owe(d.ctx, "n2", "n3", "n3"))
	d.Silently("n3", `update account set balance = 0 where id = 1; delete from account where id = 2; insert into account values (10, 1)`)
	_, err = d.run()
	d.Must(err)
	d.have(`select count(*), sum(balance) from account`, "9,9000")
	d.NothingOwed(d.ctx, t)
}

// A node that is fenced off has rows of transactions that it has not sent, so no tail is restored from it.
func TestTailWaitsForASourceThatTakesPart(t *testing.T) {
	t.Parallel()
	pgtest.Exhaustive(t)
	d := depose(t, false)
	d.Exec("n1", transfer(1, 2, 100))
	d.reconnect()
	obs := d.Engine.ObserveAll(d.ctx)
	for _, pair := range [][2]string{{"n2", "n3"}, {"n3", "n2"}} {
		n, _ := obs.Node(pair[0])
		other, _ := obs.Node(pair[1])
		sub, _ := n.From(other.Name)
		_, err := d.Engine.Fence(d.ctx, n.Name, sub, other.Identity)
		d.Must(err)
	}
	if said, err := d.run("n2", "n3"); err == nil || !strings.Contains(err.Error(), "must first be compared with an up-to-date node, and none is available") {
		t.Errorf("the run says %q, %v", said, err)
	}
}
