package roaming

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/internal/ledger"
	"healer/chaos/internal/session"
	"healer/internal/concurrent/beat"
	"healer/postgres/mark"
)

// attemptLimit outlasts the wait for the lock on all nodes.
const attemptLimit = 40 * time.Second

// Attempt is one transaction of the migration tool.
type Attempt struct {
	Change string   `json:"change"`
	Tables []string `json:"tables"`
	// Together: the statements were sent in one string.
	Together bool `json:"together,omitempty"`
	ledger.Attempt
	// Seen has the number of each client's latest write that it saw, and Fenced the nodes that its server fenced.
	Seen   map[int]int `json:"seen,omitempty"`
	Fenced []string    `json:"fenced,omitempty"`
}

// tool is a migration tool. It runs one release after the other, each in a transaction with its entry in a history.
type tool struct {
	opts Options
	// id follows those of the clients.
	id int
	// queue has the node for each release that is due.
	queue chan string

	mu       sync.Mutex
	attempts []Attempt
	due      int
	done     int
	// trouble has why each try did not finish its release.
	trouble session.Log[error]
}

func changes() []string {
	return []string{convert, renameColumn, renameTable, dropColumn, constrain, fill}
}

// QueueRelease has the next release run on a node, as soon as those before it are done.
func (a *App) QueueRelease(node string) error {
	a.tool.mu.Lock()
	defer a.tool.mu.Unlock()
	if a.tool.due == len(changes()) {
		return errors.New("there is no further release")
	}
	a.tool.due++
	a.tool.queue <- node
	return nil
}

// Released returns the attempts so far, and an error unless all releases that are due have committed.
func (a *App) Released() ([]Attempt, error) {
	a.tool.mu.Lock()
	defer a.tool.mu.Unlock()
	var err error
	if a.tool.done < a.tool.due {
		err = errors.Join(fmt.Errorf("release %d has not committed", a.tool.done+1), a.tool.trouble.Last())
	}
	return slices.Clone(a.tool.attempts), err
}

func (t *tool) note(change func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	change()
}

func (t *tool) run(ctx context.Context) {
	dice := t.opts.Dice(t.id)
	for _, i := range dice.Perm(len(changes())) {
		tables := []string{counter, item, keyless, account}
		dice.Shuffle(len(tables), func(i, j int) { tables[i], tables[j] = tables[j], tables[i] })
		next := Attempt{Change: changes()[i], Tables: tables[:1+dice.IntN(2)], Together: dice.IntN(2) == 0}
		select {
		case <-ctx.Done():
			return
		case next.Node = <-t.queue:
		}
		if !t.release(ctx, next) {
			return
		}
		t.note(func() { t.done++ })
	}
}

// release repeats a release until it has committed, and reports whether it has.
func (t *tool) release(ctx context.Context, next Attempt) bool {
	for {
		err := t.try(ctx, next)
		t.trouble.Add(err)
		if err == nil {
			return true
		}
		if !retryable(err) || !beat.Sleep(ctx, pace) {
			return false
		}
		next.Node = t.refuge(ctx, next.Node)
	}
}

// retryable reports whether an error comes from the lock on all nodes, from a full disk, or from a lost session.
func retryable(err error) bool {
	return !session.Refused(err) || slices.Contains([]string{"55P03", "40P01", "40001", "53100"}, session.Code(err))
}

// refuge returns the node for the next attempt, as a load balancer would. But only the node itself can tell what
// became of a commit that got no answer, unless it has failed and there is a quorum.
func (t *tool) refuge(ctx context.Context, node string) string {
	if t.opts.Agents.Writable(ctx, node) {
		return node
	}
	names := t.opts.Names()
	other := names[(slices.Index(names, node)+1)%len(names)]
	last := t.unanswered()
	if last == nil {
		return other
	}
	if t.opts.Quorum && slices.Contains(t.opts.Agents.Failed(ctx, other), last.Node) {
		return other
	}
	return node
}

// unanswered returns the latest attempt if its commit got no answer.
func (t *tool) unanswered() *Attempt {
	if n := len(t.attempts); n > 0 && t.attempts[n-1].Outcome == history.Unknown {
		return &t.attempts[n-1]
	}
	return nil
}

// try makes an attempt, if the node is /writable and its history has exactly the releases before this one.
func (t *tool) try(ctx context.Context, a Attempt) error {
	ctx, cancel := context.WithTimeout(ctx, attemptLimit)
	defer cancel()
	if !t.opts.Agents.Writable(ctx, a.Node) {
		return fmt.Errorf("%s is not /writable", a.Node)
	}
	conn, err := t.opts.On(a.Node).Connect(ctx)
	if err != nil {
		return err
	}
	defer session.Hangup(conn)
	var has int
	var b pgx.Batch
	b.Queue(`begin`)
	b.Queue(lockSQL, t.id)
	b.Queue(`select count(*) from roaming.release`).QueryRow(func(row pgx.Row) error { return row.Scan(&has) })
	if err := conn.SendBatch(ctx, &b).Close(); err != nil {
		return err
	}
	if last := t.unanswered(); last != nil && has > t.done {
		t.note(func() { last.Outcome = history.Committed })
		return nil
	}
	if has != t.done {
		return fmt.Errorf("%s has %d releases, and %d have committed", a.Node, has, t.done)
	}
	err = t.opts.Make(&a.Attempt, func() (history.Outcome, error) {
		if err := a.migrate(ctx, conn); err != nil {
			return history.Failed, err
		}
		return session.Commit(ctx, conn)
	})
	t.note(func() { t.attempts = append(t.attempts, a) })
	return err
}

func (a *Attempt) migrate(ctx context.Context, conn *pgx.Conn) error {
	var statements []string
	for _, table := range a.Tables {
		f, err := readForm(ctx, conn, table)
		if err != nil {
			return err
		}
		statements = append(statements, f.migration(a.Change)...)
	}
	if a.Together {
		statements = []string{strings.Join(statements, "; ")}
	}
	if err := a.observe(ctx, conn); err != nil { // a fence may be lifted while the statements run
		return err
	}
	if err := session.ExecIn(ctx, conn, statements...); err != nil {
		return err
	}
	if _, err := conn.Exec(ctx, `insert into roaming.release values ($1, $2)`, a.Change, a.Tables); err != nil {
		return err
	}
	return a.observe(ctx, conn)
}

// observe records the evidence for late writes.
func (a *Attempt) observe(ctx context.Context, conn *pgx.Conn) error {
	const sql = `select current_database(), array(select roname from pg_replication_origin),
		(select json_object_agg(client, max) from (select client, max(number) from roaming.ledger group by 1) l)`
	var database string
	var origins []string
	if err := conn.QueryRow(ctx, sql).Scan(&database, &origins, &a.Seen); err != nil {
		return err
	}
	for _, name := range origins {
		if m, ok := mark.ParseFence(database, name); ok && !slices.Contains(a.Fenced, m.Fence.Origin) {
			a.Fenced = append(a.Fenced, m.Fence.Origin)
		}
	}
	return nil
}
