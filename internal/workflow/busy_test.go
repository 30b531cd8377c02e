package workflow

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"healer/executor"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/wait"
	"healer/internal/workflow/workflowtest"
	"healer/postgres/engine"
	"healer/topology"
)

const mails = `create table users (id int primary key, mail text unique, n int default 0)`

// resolve heals links through e, without waiting for a diagnosis.
func resolve(ctx context.Context, l workflowtest.Lab, e linkheal.Engine, pairs ...engine.Pair) executor.Result {
	l.Helper()
	var links []linkheal.Stopped
	for _, p := range pairs {
		links = append(links, linkheal.Stopped{Pair: p, Subscription: localpg.SubscriptionName(p.To, p.From)})
	}
	gaps, _ := l.Parts(ctx, l.Engine)
	gaps.Log = slog.New(slog.NewTextHandler(l.Output(), nil))
	res, err := linkheal.NewResolver(e, gaps.Nodes).Resolve(ctx, links, linkheal.Options{Nodes: l.Mesh.Names()})
	l.Must(err)
	return res
}

func allAnswer(ctx context.Context, l workflowtest.Lab, sql, want string) {
	l.Helper()
	l.Must(l.Mesh.WaitCaughtUp(ctx))
	for _, n := range l.Mesh.Names() {
		if got := pgtest.Value[string](l.Lab, n, sql); got != want {
			l.Errorf("%s has %q, want %q", n, got, want)
		}
	}
}

func awaitProviders(ctx context.Context, l workflowtest.Lab) {
	pgtest.Eventually(l.T, time.Minute, "all providers are known", func() error {
		if !l.Engine.ObserveAll(ctx).ProvidersKnown() {
			return errors.New("not yet")
		}
		return nil
	})
}

// lateLink is an engine that calls arrive once somebody keeps asking for the progress of an origin on n3.
type lateLink struct {
	*engine.Engine
	origin string
	arrive func()

	mu    sync.Mutex
	asked int
}

func (e *lateLink) Progress(ctx context.Context, node, origin string, flush bool) (topology.LSN, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if node == "n3" && origin == e.origin {
		e.asked++
		if e.asked == 3 {
			e.arrive()
		}
	}
	return e.Engine.Progress(ctx, node, origin, flush)
}

// n1 frees a key or a value, n2 sees that and uses it, and n3 hears of n2 first.
func TestAnOvertakingInsertIsNoConflict(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	l := workflowtest.With(ctx, t, localpg.Options{Links: true, Schema: []string{mails}})
	awaitProviders(ctx, l)
	sub, _ := l.Engine.Observe(ctx, "n3").From("n1")
	for _, c := range []struct {
		frees, uses, want string
		bothStopped       bool
	}{
		{`delete from users`, `(1, 'b')`, "1b", false},
		{`update users set id = 2`, `(1, 'b')`, "1b 2a", false},
		{`truncate users`, `(1, 'b')`, "1b", false},
		{`delete from users`, `(2, 'a')`, "2a", false},
		{`update users set mail = 'b'`, `(2, 'a')`, "1b 2a", false},
		{`delete from users`, `(1, 'b')`, "1b", true},
	} {
		l.Exec("n1", `delete from users; insert into users values (1, 'a')`)
		l.Must(l.Mesh.WaitCaughtUp(ctx))
		late := l.Mesh.Link("n1", "n3")
		late.Stall(localpg.Down)
		l.Exec("n1", c.frees)
		l.Arrives(ctx, "n1", "n2")
		l.Exec("n2", `insert into users values `+c.uses)
		stopped := []engine.Pair{{From: "n2", To: "n3"}}
		if c.bothStopped {
			stopped = append(stopped, engine.Pair{From: "n1", To: "n3"})
		}

		res := resolve(ctx, l, &lateLink{Engine: l.Engine, origin: sub.Origin, arrive: func() { _ = late.Heal() }}, stopped...)
		if res.Conflicts.Total() > 0 {
			t.Errorf("%+v: %s", c, res.Evidence)
		}
		l.Must(late.Heal())
		allAnswer(ctx, l, `select string_agg(id || mail, ' ' order by id) from users`, c.want)
	}
}

// A plan removes outdated rows that stop the links which it waits for, but not one whose DELETE is on its way.
func TestAWaitRemovesNoRowAheadOfItsDeletion(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	l := workflowtest.With(ctx, t, localpg.Options{Links: true})
	awaitProviders(ctx, l)
	l.Exec("n1", `insert into t values (1, 'n1')`)
	l.Must(l.Mesh.WaitCaughtUp(ctx))
	_, waiter := l.Parts(ctx, l.Engine)
	l.Mesh.Link("n1", "n3").Stall(localpg.Down)
	l.Exec("n1", `delete from t`)
	l.Arrives(ctx, "n1", "n2")
	l.Exec("n2", `insert into t values (1, 'n2')`)
	awaitFailureOnN3(l)

	nodes := l.Mesh.Names()
	waiter.Begin(wait.Options{Nodes: nodes, Unblock: waiter.AllWrites(nodes, nil)}).Poll(ctx, nil)
	l.Have(ctx, t, "n3", "1n1")
	l.Must(l.Mesh.Link("n1", "n3").Heal())
	l.Must(l.Mesh.WaitCaughtUp(ctx))
	allHave(ctx, l, "1n2")
}

func awaitFailureOnN3(l workflowtest.Lab) {
	pgtest.Eventually(l.T, time.Minute, "n3 has met the duplicate", func() error {
		if pgtest.Value[int](l.Lab, "n3", `select sum(apply_error_count)::int from pg_stat_subscription_stats`) == 0 {
			return errors.New("not yet")
		}
		return nil
	})
}

// A backlog has a few duplicates among many rows, each of which a third node changes right after it is inserted.
func TestHealingTakesNoRoundTripsForEachRow(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	const rows = 2000
	trips := new(localpg.Trips)
	l := workflowtest.At(ctx, t, localpg.Options{Schema: []string{mails}}, func(s *localpg.Server) string {
		if s.Name() != "n3" {
			return s.DSN()
		}
		proxy := pgtest.Proxy(t, s.Addr())
		proxy.Delay(5 * time.Millisecond)
		proxy.Count(trips)
		return fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=app", proxy.Port())
	})
	awaitProviders(ctx, l)
	l.Silently("n3", `insert into users values (-1, '1'), (-2, '700'), (-3, '701')`)
	l.Exec("n2", `select pg_replication_origin_create('third')`)
	l.Exec("n2", fmt.Sprintf(`do $$ begin for k in 1..%d loop
		insert into users values (k, k); commit;
		perform pg_replication_origin_session_setup('third'), pg_replication_origin_xact_setup('0/1', clock_timestamp());
		update users set n = 0 where id = k; commit;
		perform pg_replication_origin_session_reset();
		update users set n = 1 where id = k; commit;
	end loop; end $$`, rows))

	before := trips.Sequential()
	resolve(ctx, l, l.Engine, engine.Pair{From: "n2", To: "n3"})
	if got := trips.Sequential() - before; got > rows/2 {
		t.Errorf("%d sequential round trips for %d rows", got, rows)
	}
	allAnswer(ctx, l, `select concat_ws(' ', min(id), sum(n)) from users`, fmt.Sprint("1 ", rows))
}

// inTurn makes each node apply the rows of table turns in their order, whichever links bring them.
const inTurn = `create table turns (n int primary key);
create function await_turn(turn int) returns void language plpgsql as $$ begin
	while turn > 1 and not exists (select from public.turns where n = turn - 1) loop perform pg_sleep(0.01); end loop;
end $$;
create function in_turn() returns trigger language plpgsql as 'begin perform public.await_turn(new.n); return new; end';
create trigger in_turn before insert on turns for each row execute function in_turn();
alter table turns enable replica trigger in_turn`

// takeTurns has clients on n1 and n2 write alternately until stop is called. Each link of n3 then waits for the other.
func takeTurns(ctx context.Context, l workflowtest.Lab) (stop func()) {
	var clients sync.WaitGroup
	for i, node := range []string{"n1", "n2"} {
		clients.Go(func() {
			_, _ = l.Mesh.Node(node).Exec(ctx, fmt.Sprintf(`do $turns$ begin for k in %d..1000000 by 2 loop
				perform await_turn(k), pg_sleep(0.02); insert into turns values (k); commit;
			end loop; end $turns$`, i+1))
		})
	}
	return func() {
		for _, node := range []string{"n1", "n2"} {
			l.Exec(node, `select pg_terminate_backend(pid) from pg_stat_activity where query like 'do $turns$%'`)
		}
		clients.Wait()
	}
}

func TestLinksThatWaitForEachOtherAreHealedUnderLoad(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, l := knownLab(t, inTurn)
	defer takeTurns(ctx, l)()
	l.Silently("n3", `insert into t values (1, 'n3'), (2, 'n3'), (3, 'n3')`)
	fromN2 := engine.Pair{From: "n2", To: "n3"}

	l.Exec("n2", `insert into t values (1, 'n2')`)
	resolve(ctx, l, l.Engine, fromN2) // beside an apply worker
	l.NothingOwed(ctx, t)

	l.Exec("n2", `insert into t values (2, 'n2')`)
	l.Exec("n1", `insert into t values (3, 'n1')`)
	resolve(ctx, l, l.Engine, fromN2) // beside one that stops too
	l.NothingOwed(ctx, t)
	allHave(ctx, l, "1n2 2n2 3n1")
}

func TestALatePlanLeavesAHealedLinkAlone(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, l := knownLab(t)
	l.Silently("n3", `insert into t values (1, 'n3')`)
	l.Exec("n2", `insert into t values (1, 'n2')`)
	awaitFailureOnN3(l)
	job := linkJob(ctx, l, "")
	succeeds(ctx, l, envOf(l), job, executor.Healed)
	allHave(ctx, l, "1n2")

	const versions = `select string_agg(xmin::text, ' ' order by oid) from pg_subscription`
	was := pgtest.Value[string](l.Lab, "n3", versions)
	succeeds(ctx, l, envOf(l), job, executor.Healed)
	if pgtest.Value[string](l.Lab, "n3", versions) != was {
		t.Error("the subscription was disabled again")
	}
}
