package clustertest

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// newDiscarding returns a mesh of Spock with its default behaviour at errors.
func newDiscarding(t *testing.T) *cluster {
	t.Helper()
	return newCluster(t, localpg.Options{
		Engine: localpg.Spock, Conf: map[string]string{"spock.exception_behaviour": "transdiscard"},
		Schema: []string{`CREATE TABLE member (id int PRIMARY KEY, email text UNIQUE)`},
	}, nil)
}

// alone runs statements that Spock does not replicate.
func (c *cluster) alone(node, sql string) {
	c.Helper()
	c.script(node, `BEGIN; SELECT spock.repair_mode(true); `+sql+`; COMMIT`)
}

// discard has n2 discard a transaction of n1 with an account and an entry, for a reason that passes.
func (c *cluster) discard(id int) {
	c.Helper()
	c.Exec("n2", `ALTER TABLE account ADD CONSTRAINT refuses CHECK (false) NOT VALID`)
	c.script("n1", fmt.Sprintf(`INSERT INTO entry VALUES ('n1', %d, '{}'); INSERT INTO account VALUES (%[1]d, 'n1', 1)`, id))
	c.CaughtUp()
	if pgtest.Value[bool](c.Lab, "n2", `SELECT EXISTS (SELECT FROM entry WHERE no = $1)`, id) {
		c.Fatal("n2 has not discarded the transaction")
	}
	c.Exec("n2", `ALTER TABLE account DROP CONSTRAINT refuses`)
}

// signUpTwice gives one address to a row on n1 and then to another on n2, before they hear of each other.
func (c *cluster) signUpTwice() {
	c.Helper()
	c.Mesh.Link("n1", "n2").Cut()
	c.Mesh.Link("n2", "n1").Cut()
	c.Exec("n1", `INSERT INTO member VALUES (1, 'a@example.com')`)
	c.Exec("n2", `INSERT INTO member VALUES (2, 'a@example.com')`)
	c.Must(c.Mesh.Heal())
	c.CaughtUp()
}

// allHave waits until a query has this result on every node.
func (c *cluster) allHave(sql, want string) {
	c.Helper()
	c.Eventually("all nodes have "+want, func() error {
		for _, n := range c.Mesh.Names() {
			if got := c.Text(n, sql); got != want {
				return errors.New(n + " has " + got)
			}
		}
		return nil
	})
}

const members = `SELECT coalesce(string_agg(id::text, ' ' ORDER BY id), '') FROM member`

// Without repairs a discarded transaction is reported until its rows are equal, whoever has made them so.
func TestSpockDiscardsAreReported(t *testing.T) {
	t.Parallel()
	c := newDiscarding(t)
	const discarded = "n2: Spock has discarded a transaction of n1"
	c.discard(1)
	c.answers("doctor", 1, "transactions_discarded", "healer verify --repair --dry-run")
	c.alone("n2", `INSERT INTO entry VALUES ('n1', 1, '{}'); INSERT INTO account VALUES (1, 'n1', 1)`)
	c.startAll() // the entry is older than any history
	c.rejoined("n2")
	c.Eventually("the old entry is resolved", func() error {
		if code, said := c.command("doctor"); code != 0 {
			return errors.New(said)
		}
		return nil
	})

	c.discard(2)
	c.because("n1", discarded)
	c.because("n3", discarded)
	c.stopAll()
	c.answers("verify --repair --tables public.account", 0, "still reported")
	c.answers("doctor", 1, "transactions_discarded")
	c.signUpTwice()
	c.answers("verify --repair", 0, "EQUAL")
	c.allHave(members, "2")
	c.equal("n1", "n2", "n3")
	c.answers("doctor", 0, "0 blocking")
}

// With repairs, agents bring the rows of discarded transactions, and of no others.
func TestSpockDiscardsAreRepairedWithAllNodesUp(t *testing.T) {
	t.Parallel()
	c := newDiscarding(t)
	c.cfg.Duplicates = config.MergeDuplicates
	c.cfg.Verification = config.Verification{Repair: config.RepairRows, Interval: time.Second}
	c.startAll()
	for _, n := range c.Mesh.Names() {
		c.historyHolds(n, 0, 16)
	}
	c.alone("n3", `INSERT INTO entry VALUES ('n3', 9, '{}')`)
	c.discard(1)
	c.signUpTwice()
	c.allHave(members, "2")
	c.allHave(`SELECT ((SELECT count(*) FROM account) + count(*))::text FROM entry WHERE region = 'n1'`, "2")
	c.rejoined("n2")
	if pgtest.Value[bool](c.Lab, "n1", `SELECT EXISTS (SELECT FROM entry WHERE region = 'n3')`) {
		t.Error("a row was copied that no discarded transaction has written")
	}
}

// The trigger notes the coins that a reader could have seen beside the ledger's new row.
func TestSpockDiscardsGetTheirAmountsFirst(t *testing.T) {
	t.Parallel()
	c := newCluster(t, localpg.Options{
		Engine: localpg.Spock, Conf: map[string]string{"spock.exception_behaviour": "transdiscard"},
		Schema: []string{purseTable + "ALTER TABLE purse ALTER coins" + asDelta, `CREATE TABLE ledger (id int PRIMARY KEY);
			CREATE SEQUENCE seen;
			CREATE FUNCTION look() RETURNS trigger LANGUAGE plpgsql AS
				$$ BEGIN PERFORM setval('public.seen', coins) FROM public.purse; RETURN NULL; END $$;
			CREATE TRIGGER look AFTER INSERT ON ledger FOR EACH ROW EXECUTE FUNCTION look();
			ALTER TABLE ledger ENABLE REPLICA TRIGGER look`},
	}, nil)
	c.cfg.Verification = config.Verification{Repair: config.RepairRows, Interval: time.Second}
	c.startAll()
	for _, n := range c.Mesh.Names() {
		c.historyHolds(n, 0, 16)
	}
	c.Exec("n1", "INSERT INTO purse VALUES (1, 100)")
	c.CaughtUp()
	c.Exec("n2", `ALTER TABLE ledger ADD CONSTRAINT refuses CHECK (false) NOT VALID`)
	c.Exec("n1", `UPDATE purse SET coins = coins + 10; INSERT INTO ledger VALUES (1)`)
	c.CaughtUp()
	c.Exec("n2", `ALTER TABLE ledger DROP CONSTRAINT refuses`)
	c.allHave(`SELECT concat(coins, ' ', (SELECT count(*) FROM ledger)) FROM purse`, "110 1")
	if seen := c.Text("n2", `SELECT last_value::text FROM seen`); seen != "110" {
		t.Errorf("the ledger's row came while the purse had %s coins", seen)
	}
}

// A duplicate stops the links of a mesh that discards nothing. Once an operator has skipped it, a repair settles it.
func TestSpockDuplicateIsSkippedAndRepaired(t *testing.T) {
	t.Parallel()
	c := newCluster(t, localpg.Options{Engine: localpg.Spock, Nodes: 2, Schema: []string{`CREATE TABLE member (id int PRIMARY KEY, email text UNIQUE)`}}, nil)
	c.Mesh.Link("n1", "n2").Cut()
	c.Mesh.Link("n2", "n1").Cut()
	c.script("n1", `INSERT INTO member VALUES (1, 'a@example.com'); INSERT INTO account VALUES (1, 'n1', 1)`)
	c.Exec("n2", `INSERT INTO member VALUES (2, 'a@example.com')`)
	c.Must(c.Mesh.Heal())
	c.allHave(`SELECT count(*)::text FROM spock.subscription WHERE sub_enabled`, "0")
	for _, n := range c.Mesh.Names() {
		c.Exec(n, `SELECT spock.sub_alter_skiplsn(sub_name, substring(error_message FROM 'skip_lsn = (.*)')::pg_lsn)
			FROM spock.subscription, spock.exception_log WHERE operation = 'SUB_DISABLE'`)
		c.Exec(n, `SELECT spock.sub_enable(sub_name) FROM spock.subscription`)
	}
	c.CaughtUp()
	c.answers("verify --repair", 0, "EQUAL after 3 rows")
	c.allHave(members, "2")
	c.equal("n1", "n2")
}

// pglogical lets each node keep its own row, and a repair decides between them. Two nodes need no publication for a
// recovery, but for continuous comparison.
func TestUniqueValueIsSettledOnPglogical(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{
		Engine: localpg.Pglogical, Nodes: 2, Conf: map[string]string{"pglogical.conflict_resolution": "keep_local"},
		Schema: []string{`CREATE TABLE member (id int PRIMARY KEY, email text UNIQUE)`},
	}, nil)
	c.signUpTwice()
	c.answers("verify", 1, "id=1", "id=2")
	c.answers("verify --repair", 0, "EQUAL", "delete on n1")
	c.allHave(members, "2")

	c.Exec("n2", `DELETE FROM member`)
	c.cfg.Detection.Quorum = config.QuorumHalf // else two nodes only advise
	c.cfg.Duplicates = config.MergeDuplicates
	c.cfg.Verification = config.Verification{Mode: config.VerifyContinuously, Repair: config.RepairRows, Interval: 500 * time.Millisecond, MaxRowsPerSecond: 1000}
	c.startAll()
	for _, n := range c.Mesh.Names() {
		c.historyHolds(n, 0, 16)
	}
	c.signUpTwice()
	c.allHave(members, "2")
	c.rejoined("n1")
}

// The row that an apply worker misses comes with the parents that the node lacks too.
func TestSpockGetsAMissedRowWithItsParents(t *testing.T) {
	t.Parallel()
	c := newCluster(t, localpg.Options{Engine: localpg.Spock, Schema: []string{
		`CREATE TABLE team (id int PRIMARY KEY, name text UNIQUE, part_of int REFERENCES team);
		 CREATE TABLE member (id int PRIMARY KEY, team text REFERENCES team (name), account bigint REFERENCES account, note text)`,
	}}, nil)
	c.script("n1", `INSERT INTO account VALUES (1, 'n1', 1)`)
	c.alone("n1", `INSERT INTO team VALUES (1, 'all', 2), (2, 'some', 1), (3, 'few', 2); INSERT INTO member VALUES (1, 'few', 1)`)
	c.startAll()
	c.script("n1", `UPDATE member SET note = 'updated'; INSERT INTO entry VALUES ('n1', 1, '{}')`)
	c.allHave(`SELECT count(*)::text FROM entry, member m JOIN team t ON t.name = m.team WHERE note = 'updated'`, "1")
	c.allHave(`SELECT count(*)::text FROM team`, "3")
}

// Each of n1's links stops at a row that the other has yet to bring, so a copy of it would get amounts twice.
func TestSpockLinksThatWaitForEachOtherGetNoCopy(t *testing.T) {
	t.Parallel()
	c := newCluster(t, localpg.Options{Engine: localpg.Spock}, nil)
	c.startAll()
	c.Mesh.Link("n3", "n1").Cut()
	for i, node := range []string{"n3", "n2", "n3", "n2", "n3", "n2"} {
		c.script(node, fmt.Sprintf(`UPDATE account SET amount = 1 WHERE id = %d; INSERT INTO account VALUES (%d, 'new', 0)`, i, i+1))
		c.CaughtUp("n2", "n3")
	}
	c.Eventually("n2's link has failed again", func() error {
		if pgtest.Value[int](c.Lab, "n1", `SELECT count(*) FROM spock.exception_log WHERE operation = 'SUB_DISABLE'`) < 2 {
			return errors.New("it has not")
		}
		return nil
	})
	c.Must(c.Mesh.Heal())
	c.allHave(`SELECT concat(count(*), ' ', sum(amount)) FROM account`, "6 5")
	if log := c.agents["n1"].log.String(); strings.Contains(log, "inserted rows that an apply worker could not find") {
		t.Errorf("rows were copied:\n%s", log)
	}
}

// The returned node's own agent would supply the row too, so it stays down.
func TestSpockRejoinSuppliesAMissedRow(t *testing.T) {
	t.Parallel()
	c := newCluster(t, localpg.Options{Engine: localpg.Spock}, nil)
	c.script("n2", `INSERT INTO account VALUES (1, 'counter', 0)`)
	c.CaughtUp()
	c.alone("n1", `DELETE FROM account`)
	c.startAll()
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	c.recovered("n2", "n1", "n2", "n3")
	c.Must(c.stop("n1"))
	c.Exec("n2", increment)
	c.Must(c.Mesh.Node("n1").Start(t.Context()))
	c.selects("SELECT amount FROM account", "1")
}

// Spock 5.0.11 fails to discard such a transaction, and its worker begins again and again. That is no fault of the network.
func TestSpockSumThatBreaksACheckIsNamed(t *testing.T) {
	t.Parallel()
	c := pursesOn(t, localpg.Spock)
	c.Exec("n2", "ALTER SYSTEM SET spock.exception_behaviour = transdiscard")
	c.Exec("n2", "SELECT pg_reload_conf()")
	c.alone("n2", "ALTER TABLE purse ADD CHECK (coins >= 0)")
	c.Mesh.Link("n1", "n2").Cut()
	c.pay("n1", 1, -60)
	c.pay("n2", 1, -60)
	c.Mesh.Link("n1", "n2").Sever()
	c.Must(c.Mesh.Heal())
	c.statusHas("n1", "(apply_error)")
}

// The source's log lacks the changes of a table that was not in its replication set. The lost node has them, and
// is taken back.
func TestSpockTakesBackANodeWhoseGapWasRefused(t *testing.T) {
	t.Parallel()
	const leaves, joins = `SELECT spock.repset_remove_table('default', 'entry')`, `SELECT spock.repset_add_table('default', 'entry')`
	for name, again := range map[string]bool{"the table stays out": false, "the table is back": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, localpg.Options{Engine: localpg.Spock}, nil)
			c.startAll()
			c.Exec("n2", leaves)
			c.lag(5)
			if again {
				c.Exec("n2", joins)
			}
			c.Must(c.Mesh.Kill(t.Context(), "n1"))
			c.because("n2", "public.entry")
			c.because("n2", "n1: refused (publication_")
			c.Must(c.Mesh.Heal())
			c.Must(c.Mesh.Node("n1").Start(t.Context()))
			c.allHave(`SELECT count(*)::text FROM entry`, "5")
			if !again {
				c.Exec("n2", joins)
			}
			c.rejoined("n1")
			c.equal("n1", "n2", "n3")
		})
	}
}
