package clustertest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/api"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/topology"
)

// check asks a node's agent as a load balancer does. The error has the reason of a 503.
func (c *cluster) check(node, path string) error {
	res, err := api.NewClient(nil).Get("http://" + c.api(node) + path)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if body, err := io.ReadAll(res.Body); err != nil || res.StatusCode != http.StatusOK {
		return errors.Join(err, fmt.Errorf("%s: %s", res.Status, body))
	}
	return nil
}

// passes returns at the node's first 200.
func (c *cluster) passes(node, path string) {
	c.Helper()
	c.Eventually(node+" passes "+path, func() error { return c.check(node, path) })
}

// fails returns when the node's agent gives that reason.
func (c *cluster) fails(node, path, why string) {
	c.Helper()
	c.Eventually(node+" says "+why, func() error {
		if err := c.check(node, path); err == nil || !strings.Contains(err.Error(), why) {
			return fmt.Errorf("it says %w", err)
		}
		return nil
	})
}

// oneOf returns the first of the nodes to pass /primary.
func (c *cluster) oneOf(nodes ...string) (primary string) {
	c.Helper()
	c.Eventually("there is a new primary", func() (err error) {
		for _, primary = range nodes {
			err = c.check(primary, "/primary")
			if err == nil {
				break
			}
		}
		return err
	})
	return primary
}

func (c *cluster) counter(node string) int64 {
	return pgtest.Value[int64](c.Lab, node, "SELECT amount FROM account WHERE id = 1")
}

const increment = "UPDATE account SET amount = amount + 1 WHERE id = 1"

// startWithPrimary starts the agents, and returns when n1 is the primary.
func (c *cluster) startWithPrimary() {
	c.Helper()
	c.cfg.Detection.EvidenceTTL = 5 * time.Second // no stall of the machine ends the lease
	c.startAll()
	if first := c.oneOf(c.Mesh.Names()...); first != "n1" { // the others wait only so long for a slow n1
		c.handOver(first, "n1")
	}
	c.passes("n1", "/primary")
}

// withPrimary starts a cluster whose primary is n1, with a counter at 0.
func withPrimary(t *testing.T, opts localpg.Options, prefer ...string) *cluster {
	t.Helper()
	c := newCluster(t, opts, nil)
	c.cfg.Primary.Prefer = prefer
	c.Exec("n1", "INSERT INTO account VALUES (1, 'counter')")
	c.CaughtUp()
	c.startWithPrimary()
	for _, n := range c.Mesh.Names() {
		c.passes(n, "/writable")
	}
	return c
}

// loseWithGap kills n1's server when n3 has 20 increments, and n2 none.
func (c *cluster) loseWithGap() {
	c.Helper()
	c.Mesh.Link("n1", "n2").Cut()
	for range 20 {
		c.Exec("n1", increment)
	}
	c.CaughtUp("n1", "n3")
	c.Must(c.Mesh.Kill(c.Context(), "n1"))
	c.Mesh.Link("n1", "n2").Sever()
	c.Must(c.Mesh.Link("n1", "n2").Heal())
}

func (c *cluster) switchover(agent string, r api.SwitchoverRequest) (code string) {
	c.Helper()
	_, err := api.PostSwitchover(c.Context(), api.NewClient(nil), c.api(agent), apiToken, r)
	var fault *topology.Fault
	if errors.As(err, &fault) {
		return fault.Code
	}
	c.Must(err)
	return ""
}

func primaryMoves(t *testing.T, opts localpg.Options) {
	t.Helper()
	c := withPrimary(t, opts, "n1", "n2")
	c.loseWithGap()
	next := c.oneOf("n2", "n3")
	if n := c.counter(next); n != 20 {
		t.Fatalf("%s serves with %d of 20 increments", next, n)
	}
	c.Exec(next, increment)
	c.Mesh.Link(next, "n1").Cut()
	c.Must(c.Mesh.Node("n1").Start(c.Context()))
	c.fails("n1", "/writable", "it is catching up: n1 has not yet applied")
	c.Must(c.Mesh.Link(next, "n1").Heal())
	c.passes("n1", "/writable")
	if n := c.counter("n1"); n != 21 {
		t.Errorf("n1 is writable with %d of 21 increments", n)
	}
	c.fails("n1", "/primary", "the primary is "+next)
}

// TestPrimaryMoves: a successor serves only with the transactions that any survivor has, and the old primary is
// writable only with those of its successor.
func TestPrimaryMoves(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for _, engine := range []string{localpg.Native, localpg.Pglogical, localpg.Spock} {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			primaryMoves(t, localpg.Options{Engine: engine})
		})
	}
}

// follower increments the counter on the node that it takes for the primary. Like a client behind a load balancer, it goes on
// writing there until its next check.
type follower struct {
	*cluster

	conns        map[string]*pgx.Conn
	acknowledged int64
}

func (f *follower) run(ctx context.Context) {
	for ctx.Err() == nil {
		for node, conn := range f.conns {
			if f.check(node, "/primary") != nil {
				continue
			}
			for range 3 {
				_ = postgres.Pause(ctx, 5*time.Millisecond)
				if _, err := conn.Exec(context.Background(), increment); err != nil {
					f.Error(err)
					return
				}
				f.acknowledged++
			}
		}
	}
}

// TestHandoversLoseNoUpdate: by a switchover, by maintenance, and by stopping the agent.
func TestHandoversLoseNoUpdate(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := withPrimary(t, localpg.Options{})
	f := &follower{cluster: c, conns: map[string]*pgx.Conn{}}
	for _, s := range c.Mesh.Nodes() {
		conn, err := s.Connect(c.Context())
		c.Must(err)
		defer conn.Close(context.Background())
		f.conns[s.Name()] = conn
		for _, to := range c.Mesh.Names() {
			if to != s.Name() {
				c.Mesh.Link(s.Name(), to).Delay(150 * time.Millisecond)
			}
		}
	}
	ctx, cancel := context.WithCancel(c.Context())
	var writing sync.WaitGroup
	defer writing.Wait()
	defer cancel()
	writing.Go(func() { f.run(ctx) })
	writesOn := func(node string) {
		c.passes(node, "/primary")
		from := c.counter(node)
		c.Eventually("the client writes on "+node, func() error {
			if c.counter(node) < from+12 {
				return errors.New("not yet")
			}
			return nil
		})
	}
	writesOn("n1")
	c.Eventually("the switchover is not refused, as it may be on a crowded machine", func() error {
		_, err := api.PostSwitchover(c.Context(), api.NewClient(nil), c.api("n1"), apiToken, api.SwitchoverRequest{Node: "n3"})
		return err
	})
	writesOn("n3")
	_, err := api.PostMaintenance(c.Context(), api.NewClient(nil), c.api("n2"), apiToken, api.MaintenanceRequest{Node: "n3", For: api.Duration(time.Hour)})
	c.Must(err)
	c.fails("n3", "/writable", "maintenance")
	next, last := c.oneOf("n1", "n2"), "n1"
	if next == last {
		last = "n2"
	}
	writesOn(next)
	c.Must(c.stop(next))
	writesOn(last)
	cancel()
	writing.Wait()
	if n := c.counter(last); n != f.acknowledged {
		t.Errorf("the counter is %d after %d increments", n, f.acknowledged)
	}
}

// TestSwitchoverIsRefused: it changes nothing if it could lose an update. The role also stays when all agents restart.
func TestSwitchoverIsRefused(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := withPrimary(t, localpg.Options{})
	refused := func(agent, to, want string) {
		t.Helper()
		if code := c.switchover(agent, api.SwitchoverRequest{Node: to}); code != want {
			t.Fatalf("a switchover to %s through %s: %q, want %q", to, agent, code, want)
		}
	}
	refused("n1", "n9", "node_unknown")
	refused("n2", "n3", "agent_elsewhere")
	c.Mesh.Link("n1", "n2").Cut()
	refused("n1", "n2", "successor_behind")
	c.Exec("n1", increment)
	c.fails("n2", "/writable?lag=100", "bytes behind n1")
	c.passes("n2", "/writable")
	c.Must(c.Mesh.Heal())
	conn, err := c.Mesh.Node("n1").Connect(c.Context())
	c.Must(err)
	defer conn.Close(context.Background())
	_, err = conn.Exec(c.Context(), "BEGIN; "+increment)
	c.Must(err)
	refused("n1", "n3", "clients_remain")
	c.passes("n1", "/primary")
	_, err = conn.Exec(c.Context(), "COMMIT")
	c.Must(err)
	refused("n1", "n3", "")
	c.passes("n3", "/primary")

	var stopping sync.WaitGroup
	for _, n := range c.Mesh.Names() {
		stopping.Go(func() {
			if err := c.stop(n); err != nil {
				t.Error(err)
			}
		})
	}
	stopping.Wait()
	c.start("n1")
	c.start("n2")
	c.passes("n1", "/writable")
	c.passes("n2", "/writable")
	c.start("n3")
	c.passes("n3", "/primary")
}
