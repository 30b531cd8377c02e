package attack

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"healer/internal/lab/localcluster"
	"healer/internal/lab/localcluster/agenttest"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// cluster is a mesh with an agent process for each server.
type cluster struct {
	*lab

	nodes *localcluster.Cluster
	// failpoint is the file that says where the next agent shall die.
	failpoint string
	// started has the agents that were started, and not killed by the test.
	started map[string]bool
}

// programs is the directory of the agents' program.
var programs string

func program() string { return filepath.Join(programs, "healer") }

// build builds the program for all tests.
var build = sync.OnceValue(func() (err error) {
	programs, err = os.MkdirTemp("", "attack-")
	if err != nil {
		return err
	}
	return agenttest.Build(program(), "failpoints")
})

// newCluster starts that many servers and their agents; settings are further lines of the
// cluster file.
func newCluster(t *testing.T, nodes int, settings ...string) *cluster {
	t.Helper()
	if err := build(); err != nil {
		t.Fatal(err)
	}
	c := &cluster{
		lab:       bareLab(t, localpg.Options{Nodes: nodes, Schema: []string{small}, Links: true}),
		failpoint: filepath.Join(t.TempDir(), "failpoint"),
		started:   map[string]bool{},
	}
	c.exec(lost, seed)
	c.CaughtUp()
	for _, n := range c.Mesh.Names() {
		c.exec(n, `select pg_create_logical_replication_slot('`+allSlot+`', 'pgoutput')`)
	}
	c.exec(laggard, `select pg_create_logical_replication_slot('`+ownSlot+`', 'pgoutput')`)
	c.nodes = agenttest.Cluster(t, c.Mesh, localcluster.Options{
		Program: program(), Settings: strings.Join(settings, "\n"), Env: []string{"HEALER_FAILPOINT=" + c.failpoint},
	})
	t.Cleanup(func() {
		for n := range c.started {
			c.kill(n)
		}
	})
	for _, n := range c.Mesh.Names() {
		c.start(n)
	}
	return c
}

// start starts an agent.
func (c *cluster) start(node string) {
	c.Helper()
	c.Must(c.nodes.Agent(node).Start())
	c.started[node] = true
}

// kill ends an agent with SIGKILL.
func (c *cluster) kill(node string) {
	c.Helper()
	delete(c.started, node)
	if err := c.nodes.Agent(node).Ended(); err != nil {
		c.Error(err)
	}
	c.nodes.Agent(node).Kill()
}

// await waits longer than eventually does: a recovery that failed is tried again only
// after a pause.
func (c *cluster) await(what string, check func() error) {
	c.Helper()
	pgtest.Eventually(c, 2*patience, what, check)
}

// healthy waits until every agent reports a healthy cluster.
func (c *cluster) healthy() {
	c.Helper()
	c.await("every agent sees a healthy cluster", func() error { return c.nodes.Healthy(c.Context()) })
}

// count runs a query that may fail while servers are down.
func (c *cluster) count(node, sql string) error {
	n, err := localpg.Value[int64](c.Context(), c.Mesh.Node(node), sql)
	if err == nil && n != 0 {
		err = fmt.Errorf("%d on %s: %s", n, node, sql)
	}
	return err
}

// leftovers counts what a finished recovery has removed, whether the node is back or not.
const leftovers = `select (select count(*) from pg_replication_slots where slot_name like 'healer%' and slot_name !~ '_history_')
	+ (select count(*) from pg_replication_origin where roname like 'healer:gap:%')
	+ (select count(*) from pg_locks where locktype = 'advisory')`

// survivors returns all nodes but the lost one.
func (c *cluster) survivors() []string {
	return slices.DeleteFunc(slices.Clone(c.Mesh.Names()), func(n string) bool { return n == lost })
}

// recovered waits until the survivors are fenced off at the same watermark, and nothing
// else is left over.
func (c *cluster) recovered() {
	c.Helper()
	c.await("the survivors are healed", func() error {
		at := map[string]string{}
		for _, n := range c.survivors() {
			err := errors.Join(c.count(n, leftovers), c.count(n, `select 1 - count(*) from pg_replication_origin where roname like 'healer:fence:%'`))
			if err != nil {
				return err
			}
			at[n], err = localpg.Value[string](c.Context(), c.Mesh.Node(n), `select remote_lsn::text from pg_replication_origin_status
				where external_id = (select 'pg_' || oid from pg_subscription where subname = '`+localpg.SubscriptionName(n, lost)+`')`)
			if err != nil {
				return err
			}
		}
		for _, n := range c.survivors() {
			if at[n] != at[source] {
				return fmt.Errorf("progress: %v", at)
			}
		}
		return nil
	})
}

// strikes kills agents and servers at random moments, and starts them again.
func (c *cluster) strikes(dice *rand.Rand, returning bool) {
	for range 1 + dice.IntN(4) {
		<-time.After(time.Duration(dice.IntN(900)) * time.Millisecond)
		node := []string{source, laggard}[dice.IntN(2)]
		switch dice.IntN(5) {
		case 0:
			c.Logf("kill the server of %s", node)
			c.Must(c.Mesh.Kill(c.Context(), node))
			<-time.After(time.Duration(dice.IntN(800)) * time.Millisecond)
			c.Must(c.Mesh.Node(node).Start(c.Context()))
		case 1:
			c.Logf("cut off the apply session on %s", laggard)
			_, _ = localpg.Column[bool](c.Context(), c.Mesh.Node(laggard), `select pg_terminate_backend(pid) from pg_locks where locktype = 'advisory'`)
		default:
			c.Logf("kill the agent of %s", node)
			c.kill(node)
			<-time.After(time.Duration(dice.IntN(400)) * time.Millisecond)
			c.start(node)
		}
		if returning && dice.IntN(2) == 0 && !c.Mesh.Node(lost).Running() {
			c.Logf("%s returns", lost)
			c.Must(c.Mesh.Node(lost).Start(c.Context()))
		}
	}
}

// TestAgentsKilled kills coordinating agents, and the servers they work on, at random
// moments of several recoveries of one cluster.
func TestAgentsKilled(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, 3)
	dice := pgtest.Dice(t)
	for round := range rounds(t, 2) {
		c.sub(fmt.Sprint(round), func(l *lab) {
			c := *c
			c.lab = l
			c.round(dice, round%2 == 1)
		})
		if t.Failed() {
			return
		}
	}
}

func (c *cluster) round(dice *rand.Rand, returning bool) {
	c.healthy()
	g := gap{Floor: c.progress(laggard, false), SourceOrigin: c.origin(source, lost)}
	c.Mesh.Link(lost, laggard).Cut()
	for range 40 {
		*c.gaps++
		for _, tx := range mixed(*c.gaps) {
			c.exec(lost, tx)
		}
	}
	c.CaughtUp(lost, source)
	g.Watermark = c.progress(source, false)
	c.lose()
	c.strikes(dice, returning)
	if !returning {
		c.recovered()
	}
	if !c.Mesh.Node(lost).Running() {
		c.Must(c.Mesh.Node(lost).Start(c.Context()))
	}
	c.healthy()
	c.whole(g)
}

// whole waits until no recovery has left anything over, and compares the tables of the
// gap.
func (c *cluster) whole(g gap) {
	c.Helper()
	c.nothingLeft()
	c.compare(g)
}

// TestDoubtfulProgressIsNotTrusted kills an agent at the worst moment: it has set the
// position of the gap's last transaction and not sent the COMMIT, and PostgreSQL advances
// the laggard's progress all the same. Then the source dies as well, and the lost node
// returns. From there the laggard would continue after a transaction that it does not
// have.
func TestDoubtfulProgressIsNotTrusted(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, 3)
	c.healthy()
	g := gap{Floor: c.progress(laggard, false), SourceOrigin: c.origin(source, lost)}
	c.Mesh.Link(lost, laggard).Cut()
	c.exec(lost, mixed(1)[0])
	c.CaughtUp(lost, source)
	g.Watermark = c.progress(source, false)
	for _, n := range c.Mesh.Names() {
		c.kill(n)
	}
	c.lose()
	// The steps that the agents would have done so far.
	for _, n := range []string{source, laggard} {
		sub := localpg.SubscriptionName(n, lost)
		c.exec(n, `alter subscription `+sub+` disable; select pg_replication_origin_create(
			'healer:fence:app:' || oid || ':n1:0:0') from pg_subscription where subname = '`+sub+`'`)
	}
	c.eventually("the laggard's worker has ended", func() error {
		return c.zero(laggard, `select count(*) from pg_stat_subscription where pid is not null and subname = '`+localpg.SubscriptionName(laggard, lost)+`'`)
	})
	c.exec(laggard, fmt.Sprintf(`select pg_replication_origin_create('healer:gap:app:n1:%X:%X')`, uint64(g.Floor), uint64(g.Watermark)))
	conn, err := c.Mesh.Node(laggard).Connect(t.Context())
	c.Must(err)
	c.Must(conn.PgConn().Exec(t.Context(), fmt.Sprintf(`select pg_replication_origin_session_setup('%s'); begin;
		update t set v = v + 1 where id = 1; select pg_replication_origin_xact_setup('%s', now())`, c.origin(laggard, lost), g.Watermark)).Close())
	c.Must(conn.Close(t.Context()))
	c.eventually("the abort has moved the progress", func() error {
		if at := c.progress(laggard, false); at != g.Watermark {
			return fmt.Errorf("it is %s, not %s", at, g.Watermark)
		}
		return nil
	})

	c.Must(c.Mesh.Kill(c.Context(), source))
	c.Must(c.Mesh.Node(lost).Start(c.Context()))
	for _, n := range c.Mesh.Names() {
		c.start(n)
	}
	c.await("the lost node rejoins without the source", func() error {
		return c.zero(laggard, `select count(*) from pg_subscription
			where not subenabled and subname = '`+localpg.SubscriptionName(laggard, lost)+`'`)
	})
	if !strings.Contains(c.nodes.Tails(1000), "no other reachable node has that transaction") {
		t.Error("the recovery has trusted the progress")
	}
	if diff := cmp.Diff(c.rows(lost, "t", true), c.rows(laggard, "t", true)); diff != "" {
		t.Errorf("the subscription goes on without the transaction:\n%s", diff)
	}

	c.Must(c.Mesh.Node(source).Start(c.Context()))
	c.healthy()
	c.CaughtUp()
	c.compare(g)
}

// lose kills the node to be lost, and drops what was on its way to the laggard.
func (c *cluster) lose() {
	c.Helper()
	c.Must(c.Mesh.Kill(c.Context(), lost))
	c.Mesh.Link(lost, laggard).Sever()
	c.Must(c.Mesh.Heal())
}

// compare compares the servers after a round.
func (c *cluster) compare(g gap) {
	c.Helper()
	c.equal(g)
	of := c.committed(source, g)
	for _, n := range c.survivors()[1:] {
		if diff := cmp.Diff(of, c.committed(n, g)); diff != "" {
			c.Errorf("transactions on the source (-) and on %s (+):\n%s", n, diff)
		}
	}
}

// equal compares all rows with their commit timestamps, and checks that the mesh would
// forward nothing.
func (c *cluster) equal(g gap) {
	c.Helper()
	for _, n := range c.survivors() {
		for _, t := range []string{"t", "u"} {
			if diff := cmp.Diff(c.rows(lost, t, true), c.rows(n, t, true)); diff != "" {
				c.Errorf("table %s on %s (-) and on %s (+):\n%s", t, lost, n, diff)
			}
		}
		if got := c.progress(n, false); got < g.Watermark {
			c.Errorf("progress of %s is %s, less than %s", n, got, g.Watermark)
		}
	}
	if got := c.messages(laggard, ownSlot, "none"); len(got) != 0 {
		c.Errorf("the mesh would forward %d messages", len(got))
	}
}
