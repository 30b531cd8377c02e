package clustertest

import (
	"errors"
	"strings"
	"syscall"
	"testing"

	"healer/api"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// Both nodes that are left were deposed. One has rejoined and confirmed commits since, but was not compared yet.
func TestSuccessorIsLostBeforeTheOldPrimaryRejoins(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := storingCluster(t)
	c.Must(<-c.commit("n1", "INSERT INTO orders VALUES (1)"))
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	successor, third := c.oneOf("n2", "n3"), "n3"
	if successor == third {
		third = "n2"
	}
	c.Must(<-c.commit(successor, "INSERT INTO orders VALUES (2)"))
	c.mustSteer(third, api.Pause, api.SteerRequest{Reason: "to put off the rejoin"})
	for _, agent := range c.Mesh.Names() {
		c.Eventually(agent+" is paused", func() error {
			if s, err := c.status(agent); err != nil || !s.Paused {
				return errors.Join(errors.New("not yet"), err)
			}
			return nil
		})
	}
	c.Must(c.Mesh.Node("n1").Start(t.Context()))
	c.Eventually("n1 has a tail, and the mark, although agents end its sessions", func() error {
		return c.Mesh.Exec(t.Context(), "n1", `BEGIN READ WRITE; SET LOCAL synchronous_commit = local;
			INSERT INTO orders VALUES (-1) ON CONFLICT DO NOTHING;
			SELECT pg_replication_origin_create(mark)
			FROM format('healer:owed:%s:%2$s:%2$s=!0/0,0/0', current_database(), '`+third+`') mark
			WHERE pg_replication_origin_oid(mark) IS NULL; COMMIT`)
	})
	c.fails(third, "/writable", "clients have gone on without it")
	c.Must(<-c.commit(successor, "INSERT INTO orders VALUES (3)"))
	c.Must(c.Mesh.Kill(t.Context(), successor))
	c.mustSteer(third, api.Resume, api.SteerRequest{})

	c.Must(<-c.commit(c.oneOf("n1", third), "INSERT INTO orders VALUES (4)"))
	c.selects("SELECT string_agg(id::text, ' ' ORDER BY id) FROM orders", "1 2 3 4", "n1", third)
}

func TestNodeKeepsWhatOnlyItHasConfirmed(t *testing.T) {
	pgtest.Exhaustive(t)
	c := newFollowers(t, `CREATE UNLOGGED TABLE banned (id int);
		CREATE FUNCTION valid(int) RETURNS boolean LANGUAGE sql AS 'SELECT $1 NOT IN (TABLE public.banned)';
		CREATE TABLE paid (id int PRIMARY KEY CHECK (public.valid(id)))`)
	c.selects(receivers, "2", "n1")
	c.Exec("n3", "BEGIN READ WRITE; SET LOCAL synchronous_commit = local; INSERT INTO banned VALUES (1); COMMIT")
	c.Must(<-c.commit("n1", "INSERT INTO paid VALUES (1)"))
	c.selects("TABLE paid", "1", "n2")
	c.statusHas("paid_id_check")

	// A lock holds up the apply worker of n2, and a signal the walsender of its receiver.
	c.Must(c.connect(c.Mesh.Node("n2").DSN()+" application_name=healer-test").PgConn().
		Exec(t.Context(), "BEGIN READ WRITE; LOCK paid IN SHARE MODE").Close())
	sender := pgtest.Value[int](c.Lab, "n1", "SELECT pid FROM pg_stat_replication WHERE application_name = 'healer_receiver_n2'")
	c.Must(syscall.Kill(sender, syscall.SIGSTOP))
	c.Must(<-c.commit("n1", "INSERT INTO paid VALUES (2)"))
	c.statusHas("n3 has confirmed commits of n1 that have not reached n2")

	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	c.Exec("n2", "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'healer-test'")
	c.Exec("n3", "BEGIN READ WRITE; SET LOCAL synchronous_commit = local; DELETE FROM banned; COMMIT")
	if next := c.oneOf("n2", "n3"); c.Text(next, "SELECT sum(id)::text FROM paid") != "3" {
		t.Errorf("%s serves without an acknowledged commit", next)
	}
}

func TestPrimaryIsNotRebuilt(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := oneWriter(t, localpg.Options{})
	c.settings = "writers: primary\n"
	code, said := c.command("node", "rebuild", "n1", "--force", "--wipe", "--yes")
	if code == 0 || !strings.Contains(said, "healer switchover --to n2") {
		t.Errorf("exit code %d: %s", code, said)
	}
	c.selects("SELECT count(*) FROM pg_subscription WHERE subenabled", "2")
	c.writesOn("n1", 0)
}
