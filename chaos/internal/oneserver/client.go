package oneserver

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/internal/ledger"
	"healer/chaos/internal/session"
	"healer/internal/concurrent/beat"
)

// shortSession is after how many transactions every second client connects anew. The others keep their sessions, as
// a pool does, so after a reload of HAProxy both of its workers have some.
const shortSession = 12

// client runs one transaction after the other, and connects again after any error.
type client struct {
	app      *App
	number   int
	dice     *rand.Rand
	sequence int
	// direct: it lists all hosts, so it may find a deposed primary that nobody has closed yet. That must acknowledge
	// nothing, but its rows are stale. So this client only writes, and its sessions are no sign that the role has moved.
	direct bool
	// imports: it makes large imports, and nothing else.
	imports bool
}

// step is the body of a transaction. It records in t what it does.
type step func(ctx context.Context, conn *pgx.Conn, t *Transaction) error

// kind is a kind of transaction.
type kind struct {
	name   string
	weight int
	step   step
	// single: it is one message to the server, without BEGIN and COMMIT.
	single bool
}

func (c *client) kinds() []kind {
	if c.number == 0 {
		return []kind{{"slow transfer", 1, c.slowTransfer, true}}
	}
	if c.imports {
		return []kind{{"import", 1, largeImport, false}}
	}
	all := []kind{
		{"transfer", 20, c.transfer, false},
		{"audit", 12, audit, true},
		{"job", 10, runJob, false},
		{"name", 10, c.takeName, false},
		{"parent", 7, addParent, false},
		{"child", 8, c.addChild, false},
		{"purge", 5, c.purge, false},
		{"swap", 14, c.swap, false},
		{"read", 14, c.read, true},
	}
	if c.app.opts.Savepoints {
		all = append(all, kind{"revision", 12, c.revise, false})
	}
	return slices.DeleteFunc(all, func(k kind) bool { return c.direct && k.single })
}

func (c *client) run(ctx context.Context) {
	for beat.Sleep(ctx, pace) {
		if err := c.session(ctx); err != nil {
			c.app.troubles.Add(trouble{err, c.app.opts.Since()})
		}
	}
}

// pause returns the time before the client's next transaction.
func (c *client) pause() time.Duration {
	if c.imports {
		return min(time.Duration(c.sequence*c.sequence+1)*firstImport, slowestImports)
	}
	return pace
}

func (c *client) session(ctx context.Context) error {
	opening, cancel := context.WithTimeout(ctx, opLimit)
	defer cancel()
	way, admit := c.app.opts.Port, c.app.admit
	if c.direct {
		way, admit = c.app.opts.Hosts, c.app.nodeOf
	}
	return session.Do(opening, way, func(conn *pgx.Conn) error {
		node, err := admit(opening, conn)
		for n := 0; err == nil && (c.number%2 == 0 || n < shortSession) && beat.Sleep(ctx, c.pause()); n++ {
			err = c.transact(ctx, conn, node)
		}
		return err
	})
}

func (c *client) transact(ctx context.Context, conn *pgx.Conn, node string) error {
	ctx, cancel := session.Turn(ctx, opLimit)
	defer cancel()
	c.sequence++
	k := session.Weighted(c.dice, c.kinds(), func(k kind) int { return k.weight })
	t := Transaction{Direct: c.direct}
	t.Token, t.Kind, t.Node = fmt.Sprintf("%d/%d", c.number, c.sequence), k.name, node
	err := c.app.opts.Make(&t.Attempt, func() (history.Outcome, error) { return k.run(ctx, conn, &t) })
	t.Code = session.Code(err)
	c.app.transactions.Add(t)
	return err
}

// run runs a transaction, and says what its client knows afterwards.
func (k kind) run(ctx context.Context, conn *pgx.Conn, t *Transaction) (history.Outcome, error) {
	if k.single {
		err := k.step(ctx, conn, t)
		if err != nil && !t.writes() {
			return history.Failed, err
		}
		return session.OutcomeOf(err), err
	}
	if _, err := conn.Exec(ctx, `begin; `+t.enter()); err != nil {
		return history.Failed, err
	}
	if err := k.step(ctx, conn, t); err != nil {
		return history.Failed, err
	}
	return session.Commit(ctx, conn)
}

// enter returns the statement that writes the transaction's row of the ledger.
func (t *Transaction) enter() string {
	t.Put(ledger.Entries, t.Token, t.Node)
	return fmt.Sprintf(`insert into one.ledger values ('%s', '%s')`, t.Token, t.Node)
}

// put runs a statement that returns key and value of the row that it has written, if any.
func (t *Transaction) put(ctx context.Context, conn *pgx.Conn, table, sql string, args ...any) error {
	made, err := rowsOf(ctx, conn, table, sql, args...)
	t.Puts = append(t.Puts, made...)
	return err
}

func rowsOf(ctx context.Context, conn *pgx.Conn, table, sql string, args ...any) ([]ledger.Row, error) {
	rows := session.Query(ctx, conn, sql, args...)
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (ledger.Row, error) {
		r := ledger.Row{Table: table}
		err := row.Scan(&r.Key, &r.Value)
		return r, err
	})
}

// move draws a transfer, and returns its statements in the order of the accounts, which avoids deadlocks. Most
// have a busy account and a quiet one, so that only half of an unsent one meets a later write.
func (c *client) move(t *Transaction) (first, second string) {
	low := c.dice.IntN(busyAccounts)
	if c.dice.IntN(4) == 0 {
		low = c.dice.IntN(accounts - 1)
	}
	high, amount := low+1+c.dice.IntN(accounts-1-low), 1+c.dice.Int64N(50)
	t.Adds = map[string]int64{strconv.Itoa(low): -amount, strconv.Itoa(high): amount}
	const sql = `update one.account set balance = balance + %d where id = %d`
	return fmt.Sprintf(sql, -amount, low), fmt.Sprintf(sql, amount, high)
}

func (c *client) transfer(ctx context.Context, conn *pgx.Conn, t *Transaction) error {
	first, second := c.move(t)
	return session.ExecIn(ctx, conn, first+`; `+second)
}

// slowTransfer writes only after a while. The server goes on with it when HAProxy has closed its connection.
func (c *client) slowTransfer(ctx context.Context, conn *pgx.Conn, t *Transaction) error {
	first, second := c.move(t)
	_, err := conn.Exec(ctx, fmt.Sprintf(`select pg_sleep(%.2f); %s; %s; %s`, 0.1+c.dice.Float64(), t.enter(), first, second))
	return err
}

func audit(ctx context.Context, conn *pgx.Conn, t *Transaction) error {
	var a Audit
	err := conn.QueryRow(ctx, `select (select coalesce(sum(balance), 0) from one.account), (select count(*) from one.child c
		where not exists (select from one.parent p where p.id = c.parent and p.token = c.parent_token)),
		(select count(*) from one.draft where state = $1)`, undone).Scan(&a.Total, &a.Orphans, &a.RolledBack)
	if err == nil {
		t.Audit = &a
	}
	return err
}

func runJob(ctx context.Context, conn *pgx.Conn, t *Transaction) error {
	return t.put(ctx, conn, job, `update one.job set runner = $1
		where id = (select id from one.job where runner is null order by id limit 1 for update skip locked) returning id::text, runner`, t.Token)
}

// takeName mostly takes the next free name, which a primary that lacks a transaction would give out again.
func (c *client) takeName(ctx context.Context, conn *pgx.Conn, t *Transaction) error {
	wanted := `(select 'user ' || count(*) from one.name where name like 'user %')`
	if c.dice.IntN(4) == 0 {
		wanted = `'guest ' || $1::text`
	}
	return t.put(ctx, conn, name, `insert into one.name values ($1, `+wanted+`) on conflict (name) do nothing returning token, name`, t.Token)
}

func addParent(ctx context.Context, conn *pgx.Conn, t *Transaction) error {
	return t.put(ctx, conn, parent, `insert into one.parent (token) values ($1) returning token, id || ' of ' || token`, t.Token)
}

// oldParent selects one of the oldest parents: both new children and purges go for these.
func (c *client) oldParent(lock string) string {
	return fmt.Sprintf(`select id, token from one.parent where id = (select id from one.parent order by id offset %d limit 1) for %s`, c.dice.IntN(3), lock)
}

func (c *client) addChild(ctx context.Context, conn *pgx.Conn, t *Transaction) error {
	return t.put(ctx, conn, child, `with p as (`+c.oldParent("key share")+`)
		insert into one.child select $1, id, token from p returning token, parent || ' of ' || parent_token`, t.Token)
}

// purge deletes a parent with its children.
func (c *client) purge(ctx context.Context, conn *pgx.Conn, t *Transaction) error {
	var (
		id    int64
		token string
	)
	err := conn.QueryRow(ctx, c.oldParent("update")).Scan(&id, &token)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	} else if err != nil {
		return err
	}
	t.Deletes, err = rowsOf(ctx, conn, child, `delete from one.child where parent = $1 returning token, ''`, id)
	if err != nil {
		return err
	}
	t.Deletes = append(t.Deletes, ledger.Row{Table: parent, Key: token})
	_, err = conn.Exec(ctx, `delete from one.parent where id = $1`, id)
	return err
}

// find reads a register.
func (c *client) find(ctx context.Context, conn *pgx.Conn, t *Transaction, lock string) (id int, err error) {
	id = c.dice.IntN(registers)
	found := ledger.Row{Table: register, Key: strconv.Itoa(id)}
	err = conn.QueryRow(ctx, `select token from one.register where id = $1 `+lock, id).Scan(&found.Value)
	if err == nil {
		t.Found = &found
	}
	return id, err
}

func (c *client) read(ctx context.Context, conn *pgx.Conn, t *Transaction) error {
	_, err := c.find(ctx, conn, t, "")
	return err
}

func (c *client) swap(ctx context.Context, conn *pgx.Conn, t *Transaction) error {
	id, err := c.find(ctx, conn, t, "for update")
	if err == nil {
		_, err = conn.Exec(ctx, `update one.register set token = $1 where id = $2`, t.Token, id)
	}
	return err
}
