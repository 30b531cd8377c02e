package clustertest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"healer/api"
	"healer/config"
	"healer/events"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// In mode advise a repair waits for approval, and once more because it is large. The agents have no token:
// it is approved and undone on their host, with the cluster's file alone.
func TestHeldRepairIsApprovedAndUndone(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.cfg.Mode, c.cfg.API.TokenFile = config.ModeAdvise, ""
	c.cfg.Verification = config.Verification{Mode: config.VerifyContinuously, Repair: config.RepairRows, Interval: time.Second, MaxRowsPerSecond: 5000}
	c.startAll()
	var announced atomic.Pointer[topology.Repair]
	c.eachEvent("n2", func(e events.Event) {
		if strings.Contains(string(e.Data), "precious") {
			t.Errorf("an event has a value: %s", e.Data)
		}
		if r := new(topology.Repair); e.Kind() == events.RepairSaved && json.Unmarshal(e.Data, r) == nil {
			announced.CompareAndSwap(nil, r)
		}
	})
	c.Exec("n1", `INSERT INTO account SELECT i, 'n1', i, 'precious' FROM generate_series(1, 120) i`)
	c.CaughtUp()
	c.Exec("n3", `DO $$ BEGIN PERFORM pg_replication_origin_create('stranger'); PERFORM pg_replication_origin_session_setup('stranger');
		UPDATE account SET note = 'drifted'; PERFORM pg_replication_origin_session_reset(); END $$`)
	has := func(node string, want int64) error {
		if got := pgtest.Value[int64](c.Lab, node, `SELECT count(*) FROM account WHERE note = 'precious'`); got != want {
			return fmt.Errorf("%s has %d of the first versions, want %d", node, got, want)
		}
		return nil
	}
	c.allKnowOf(120)
	for _, why := range []string{"in mode advise", "more than 25%"} {
		id := c.heldFor(why)
		c.Must(has("n1", 120))
		c.says("healer repairs approve "+id, "repairs", "list")
		c.says("approved", "repairs", "approve", id)
	}
	c.Eventually("the rows are repaired, and the approvals are over", func() error {
		if s, err := c.status("n2"); err != nil || len(s.Control)+len(s.HeldRepairs) > 0 || announced.Load() == nil {
			return fmt.Errorf("%v, %v, %v: %w", s.Control, s.HeldRepairs, announced.Load(), err)
		}
		return has("n1", 0)
	})
	c.says("note=precious", "repairs", "show", announced.Load().ID)
	c.says("120 restored", "repairs", "undo", announced.Load().ID)
	c.Must(has("n1", 120), has("n2", 120), has("n3", 120))
}

// allKnowOf waits until each agent has compared rows while it knew that so many differ. Agents learn of them from each
// other one by one, and one that knew only a few would find their repair small.
func (c *cluster) allKnowOf(rows int) {
	c.Helper()
	for _, agent := range c.Mesh.Names() {
		var known time.Time
		c.Eventually(agent+" knows the differing rows", func() error {
			s, err := c.status(agent)
			if err != nil {
				return err
			}
			v := s.Verification
			if v == nil || v.Differing != rows {
				return fmt.Errorf("it says %v", s.Reasons)
			}
			known = cmp.Or(known, time.Now())
			if v.Until.Before(known) {
				return fmt.Errorf("it has compared rows up to %s", v.Until)
			}
			return nil
		})
	}
}

// heldFor returns the ID of the hold that all agents show.
func (c *cluster) heldFor(why string) (id string) {
	c.Helper()
	c.Eventually("a repair is held: "+why, func() error {
		for _, agent := range c.Mesh.Names() {
			s, err := c.status(agent)
			if err != nil || len(s.HeldRepairs) != 1 || !strings.Contains(strings.Join(s.Reasons, " "), why) {
				return fmt.Errorf("%s says %v: %w", agent, s.Reasons, err)
			}
			id = s.HeldRepairs[0].ID
		}
		return nil
	})
	return id
}

func (c *cluster) says(want string, args ...string) {
	c.Helper()
	if code, said := c.command(args...); code != 0 || !strings.Contains(said, want) {
		c.Fatalf("%v ended with %d, and should say %q:\n%s", args, code, want, said)
	}
}

// A recovery that would overwrite a whole table waits, and its report names the saved rows. An undo among
// the survivors still stands when the lost node is back.
func TestHeldRecoveryIsUndoneWithoutTheLostNode(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.startAll()
	c.Exec("n1", `INSERT INTO account SELECT i, 'n1', i FROM generate_series(1, 120) i`)
	c.CaughtUp()
	c.Mesh.Link("n1", "n3").Cut()
	c.Exec("n1", `UPDATE account SET note = 'gap'`)
	c.CaughtUp("n1", "n2")
	c.Exec("n3", `DO $$ BEGIN PERFORM pg_replication_origin_create('stranger'); PERFORM pg_replication_origin_session_setup('stranger');
		UPDATE account SET note = 'later'; PERFORM pg_replication_origin_session_reset(); END $$`)
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	all := func(node, want string) {
		t.Helper()
		if got := c.Text(node, `SELECT string_agg(DISTINCT note, ' ') FROM account`); got != want {
			t.Fatalf("%s has %q, want %q", node, got, want)
		}
	}
	hold := c.heldFor("more than 25%")
	all("n2", "gap")
	c.mustSteer("n3", api.Approve, api.SteerRequest{Repair: hold})
	c.recovered("n2", "n1", "n2", "n3")
	all("n2", "later")
	_, report := c.command("recovery", "show", "last")
	named := regexp.MustCompile(`healer repairs show ([\w-]+)`).FindAllStringSubmatch(report, -1)
	if named == nil {
		t.Fatalf("the report names no repair:\n%s", report)
	}
	c.says("n1 is fenced off", "repairs", "undo", named[len(named)-1][1])
	c.Must(c.Mesh.Heal(), c.Mesh.Node("n1").Start(t.Context()))
	c.rejoined("n1")
	for _, node := range c.Mesh.Names() {
		all(node, "gap")
	}
}
