package verify_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"healer/internal/lab/localcluster/agenttest"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/native"
	"healer/postgres/pglogical"
	"healer/postgres/spock"
)

// ends runs healer verify, and checks its exit code, its words and then the accounts on n2.
func (r *rig) ends(args string, code int, words, accounts string) {
	r.Helper()
	if got, _, said := r.run(strings.Fields(args)...); got != code || !strings.Contains(said, words) {
		r.Errorf("verify %s: exit code %d, want %d and %q in\n%s", args, got, code, words, said)
	}
	if got := r.Text("n2", `select coalesce(string_agg(id::text, ' ' order by id), '') from account`); got != accounts {
		r.Errorf("verify %s: n2 has the accounts %q, want %q", args, got, accounts)
	}
}

// disable stops a node's subscription to n3.
func (r *rig) disable(node string) {
	r.Must(r.Mesh.Follow(r.Context(), node, "n3", false))
	pgtest.Eventually(r.T, time.Minute, "the walsender ends", func() error {
		slot := r.Mesh.Slot("n3", node)
		if r.Text("n3", `select active::text from pg_replication_slots where slot_name = '`+slot+`'`) != "false" {
			return fmt.Errorf("%s is active", slot)
		}
		return nil
	})
}

func TestRepairWaitsForALaggingOutsider(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.Mesh.Link("n3", "n2").Cut()
	r.Exec("n3", `insert into account values (1)`)
	r.Must(r.Mesh.WaitCaughtUp(r.Context(), "n1", "n3"))
	r.ends("--repair --between n1,n2 --barrier-timeout 2s", 3, "until replication has caught up", "")

	r.Must(r.Mesh.Heal())
	r.ends("--repair --between n1,n2", 0, "equal", "1")
}

func TestRepairDoesNotGetAheadOfASlot(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	name := localpg.SubscriptionName("n2", "n3")
	for engine, drop := range map[string]string{
		localpg.Native: native.Dialect{}.Drop(name), localpg.Pglogical: pglogical.Dialect{}.Drop(name), localpg.Spock: spock.Dialect{}.Drop(name),
	} {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			r := &rig{Lab: pgtest.NewLab(t, localpg.Options{Engine: engine, Schema: []string{`create table account (id int primary key)`}})}
			r.file = agenttest.Unattended(t, r.Mesh).Path()
			r.Exec("n3", `insert into account values (0); delete from account`) // an extension's origins start at different LSNs
			r.CaughtUp()
			r.disable("n1")
			r.disable("n2")
			r.Exec("n3", `insert into account values (1)`)
			r.ends("--repair --between n1,n2", 0, "equal", "")

			r.Must(r.Mesh.Follow(r.Context(), "n1", "n3", true))
			r.Must(r.Mesh.WaitCaughtUp(r.Context(), "n1", "n3"))
			r.ends("--between n1,n2", 1, "differs", "")
			r.ends("--repair --between n1,n2", 3, "is disabled", "")

			// The extensions drop a subscription's slot if they can reach it.
			slot := r.Mesh.Slot("n3", "n2")
			r.Exec("n3", `select pg_copy_logical_replication_slot('`+slot+`', 'kept')`)
			r.Exec("n3", `select pg_drop_replication_slot('`+slot+`')`)
			r.Exec("n2", drop)
			for _, args := range []string{"--repair", "--repair --dry-run", "--repair --between n1,n2", "--repair --source n3"} {
				r.ends(args, 3, "whose slot kept", "")
			}

			r.Exec("n3", `select pg_drop_replication_slot('kept')`)
			r.ends("--repair", 0, "n2 has no known subscription to n3", "1")
		})
	}
}

func TestRepairNeedsAnOutsiderThatStillSends(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	r := &rig{Lab: pgtest.NewLab(t, localpg.Options{Schema: []string{`create table account (id int primary key)`}})}
	r.file = agenttest.Unattended(t, r.Mesh).Path()
	r.disable("n2")
	r.Exec("n3", `insert into account values (1)`)
	r.Must(r.Mesh.WaitCaughtUp(r.Context(), "n1", "n3"))
	r.Exec("n3", `update pg_database set datallowconn = false`)
	r.ends("--repair --between n1,n2", 3, "n1 still replicates from it", "")
}
