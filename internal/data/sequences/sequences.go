// Package sequences advances a node's sequences past the values that are in use.
//
// Nodes avoid each other's values by range (1 to 999,999 on one node, 1,000,000 upwards on the next) or by residue class, that
// is, their offset modulo the increment (1, 11, 21 on one node and 2, 12, 22 on the next). A sequence stays in its node's range
// and residue class. Advancing never exhausts it, and it moves backwards only if it cycles or has not issued a value yet.
//
// The package also keeps a node's sequences in step with the primary's, finds sequences that issue the same values on two nodes,
// and chooses a range or residue class for a new node.
package sequences

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/internal/concurrent/parallel"
	"healer/internal/sql/schema"
	"healer/internal/text/remedy"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	// atOnce is how many sequences are set concurrently. It is half the size of a server's connection pool.
	atOnce = 3
	// peerWithin is how long to wait for a peer to respond before going on without it.
	peerWithin = 2 * time.Second
)

// Job names the node whose sequences are to be set.
type Job struct {
	Node    string
	Peers   []string
	Servers map[string]*postgres.Server
	// Tables are the replicated tables.
	Tables []topology.TableName
	// OneWriter is set if clients write only to the primary. The node then gets the current values of its peers' sequences, and
	// no range or residue class of its own.
	OneWriter bool
	// Kept is set if the sequences whose numbers no column shows have their right values already, so that they need no note.
	Kept bool
	// DryRun reports what would be set, and changes nothing.
	DryRun bool
}

// Set is the next value of a sequence.
type Set struct {
	Sequence string `json:"sequence"`
	Next     int64  `json:"next"`
}

// Result is what was set, and what is left to the operator.
type Result struct {
	Set   []Set    `json:"sequences,omitempty"`
	Notes []string `json:"notes,omitempty"`
	// Failed are the sequences that could not be read or set, Unread the peers. Notes say why.
	Failed []string `json:"failed,omitempty"`
	Unread []string `json:"unread,omitempty"`
}

// Advance moves the node's sequences past the values in its own tables. Call it once the tables have all their rows. It is safe
// to repeat.
func Advance(ctx context.Context, job Job) (Result, error) {
	if !job.OneWriter {
		return (&run{Job: job}).all(ctx)
	}
	out, err := job.followPeers(ctx, 0)
	if err == nil && len(out.Unread) > 0 {
		err = errors.New(out.Notes[0])
	}
	return out, err
}

// followPeers advances each of the node's sequences to the furthest value that it has on any peer, plus spare increments.
func (j Job) followPeers(ctx context.Context, spare uint64) (Result, error) {
	h := handover{Follower: NewFollower(j.Node, j.Servers, true), peers: true, spare: spare, dryRun: j.DryRun}
	return h.run(ctx, j.Peers)
}

// Protect advances the sequences of a promoted or restored node past the values stored on it or on any peer, so that the node
// does not reissue the values of the rows that it has lost. It skips peers that do not respond, and is safe to repeat.
func Protect(ctx context.Context, job Job) (Result, error) {
	var first Result
	if job.OneWriter {
		var err error
		first, err = job.followPeers(ctx, margin)
		if err != nil {
			return first, err
		}
	}
	out, err := (&run{Job: job, protects: true}).all(ctx)
	for _, set := range first.Set {
		if !slices.ContainsFunc(out.Set, func(s Set) bool { return s.Sequence == set.Sequence }) {
			out.Set = append(out.Set, set)
		}
	}
	out.Notes, out.Failed = append(first.Notes, out.Notes...), slices.Compact(slices.Sorted(slices.Values(append(first.Failed, out.Failed...))))
	return out, err
}

// JobOf returns the Job for a node: all other nodes are its peers, and the tables are those that it receives by replication.
func JobOf(ctx context.Context, e *engine.Engine, servers map[string]*postgres.Server, node string) (Job, error) {
	tables, err := e.Received(ctx, node)
	return Job{Node: node, Servers: servers, Tables: tables, Peers: slices.DeleteFunc(e.Nodes(), func(p string) bool { return p == node })}, err
}

// Grants returns the GRANT statements that Healer's role still needs in order to set the sequences of these tables.
func Grants(ctx context.Context, s *postgres.Server, tables []topology.TableName) (out []string, _ error) {
	all, err := readCatalog(ctx, s, tables)
	for _, q := range all {
		if len(q.Columns) > 0 && (!q.Readable || !q.Writable) {
			out = append(out, q.grant())
		}
	}
	slices.Sort(out)
	return out, err
}

type run struct {
	Job
	protects bool
	// catalogs holds, by node name, the sequences of each node that could be read.
	catalogs map[string]catalog
}

func (r *run) all(ctx context.Context) (Result, error) {
	out, err := r.readCatalogs(ctx)
	if err != nil {
		return out, err
	}
	own := r.catalogs[r.Node]
	each := make([]Result, len(own))
	var g errgroup.Group
	g.SetLimit(atOnce)
	for i, name := range slices.SortedFunc(maps.Keys(own), topology.TableName.Compare) {
		g.Go(func() error {
			each[i] = r.one(ctx, own[name])
			return ctx.Err()
		})
	}
	err = g.Wait()
	for _, e := range each {
		out.Set, out.Notes, out.Failed = append(out.Set, e.Set...), append(out.Notes, e.Notes...), append(out.Failed, e.Failed...)
	}
	r.makeLocal(ctx, out.Notes)
	return out, err
}

// makeLocal keeps the statements in the notes from being replicated.
func (r *run) makeLocal(ctx context.Context, notes []string) {
	if len(notes) == 0 {
		return
	}
	extension := "spock" // which is harmless if the server does not tell
	_ = r.Servers[r.Node].JSON(ctx, &extension, remedy.EngineSQL)
	for i, note := range notes {
		notes[i] = remedy.Local(extension, note)
	}
}

func (r *run) readCatalogs(ctx context.Context) (out Result, _ error) {
	nodes := append([]string{r.Node}, r.Peers...)
	got := make([]catalog, len(nodes))
	errs := parallel.Errors(nodes, func(i int, node string) (err error) {
		got[i], err = r.readNode(ctx, node)
		return err
	})
	r.catalogs = map[string]catalog{}
	for i, node := range nodes {
		switch {
		case errs[i] == nil:
			r.catalogs[node] = got[i]
		case node == r.Node || !r.protects:
			return out, errs[i]
		default:
			out.Unread = append(out.Unread, node)
			out.Notes = append(out.Notes, fmt.Sprintf("cannot read %s, so sequence values that are used only there may be issued again: %v", node, errs[i]))
		}
	}
	return out, nil
}

func (r *run) readNode(ctx context.Context, node string) (catalog, error) {
	if r.protects && node != r.Node {
		soon, cancel := context.WithTimeout(ctx, peerWithin)
		defer cancel()
		if err := r.Servers[node].Exec(soon, "SELECT"); err != nil {
			return nil, err
		}
	}
	return readCatalog(ctx, r.Servers[node], r.Tables)
}

// one sets one sequence. A failure is reported in the result, so that the other sequences are still set.
func (r *run) one(ctx context.Context, q *sequence) (out Result) {
	t := task{node: r.Node, values: values{of: q}, own: q.usable()}
	switch {
	case (r.OneWriter || r.Kept) && !q.plain(): // followPeers or the caller has already set it
	case len(q.Columns) == 0:
		t.note("belongs to no column of a replicated table, so it was not set: set it on %s by hand if needed", r.Node)
	case !q.plain():
		t.note("was not set, because column %s of %s does not store its values unchanged: set it on %s by hand", q.Columns[0].Name, q.Columns[0].Table, r.Node)
	default:
		next, err := r.target(ctx, &t)
		if err == nil && next != q.Next {
			err = r.move(ctx, q, next)
			if err == nil {
				out.Set = []Set{{q.String(), next}}
			}
		}
		if err == nil && t.adopted && !r.DryRun {
			r.declare(ctx, &t)
		}
		if err != nil {
			t.note("was not set: %v", err)
			out.Failed = []string{q.String()}
		}
	}
	out.Notes = t.notes
	return out
}

// declare moves START into the residue class that task.adopt has chosen, so that a RESTART stays in that class. Unlike setval,
// this needs the privileges of the sequence's owner.
func (r *run) declare(ctx context.Context, t *task) {
	q := t.values.of
	sql := fmt.Sprintf("ALTER SEQUENCE %s START %d", schema.QuoteTable(q.TableName), q.turn(t.own.onto(t.own.start, t.own.next)))
	err := r.Servers[r.Node].Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error { return postgres.DDL(ctx, tx, sql) })
	if err != nil {
		t.note("would issue another node's values after ALTER SEQUENCE ... RESTART, because its START could not be changed (%v); run on %s: %s", err, r.Node, sql)
	}
}

// gather fills in the task's peers, and the columns in which to look for values in use. It fails if Healer's role lacks a
// privilege on the sequence.
func (r *run) gather(t *task) error {
	for _, node := range slices.Sorted(maps.Keys(r.catalogs)) {
		q := r.catalogs[node][t.values.of.TableName]
		if q == nil || len(q.Columns) == 0 {
			continue
		}
		if !q.Readable || node == r.Node && !q.Writable {
			return fmt.Errorf("role %s lacks a privilege; run on %s: %s", q.Role, node, q.grant())
		}
		if node != r.Node && (q.Increment < 0) == (t.values.of.Increment < 0) {
			t.peers = append(t.peers, peer{node, q.series()})
		}
	}
	slices.SortStableFunc(t.peers, func(a, b peer) int { return cmp.Compare(a.next, b.next) })
	for node := range r.catalogs {
		for _, c := range t.values.of.Columns {
			if c.Plain && (r.protects || node == r.Node) {
				t.values.holders = append(t.values.holders, holder{r.Servers[node], c})
			}
		}
	}
	return nil
}

// target returns the value that the sequence should issue next.
func (r *run) target(ctx context.Context, t *task) (int64, error) {
	q := t.values.of
	if err := r.gather(t); err != nil {
		return 0, err
	}
	if !r.protects && !q.Called && q.Next == q.Start {
		if ok, err := t.adopt(ctx); !ok || err != nil {
			return q.Next, err
		}
	}
	if r.OneWriter { // skip no values unless the sequence is behind its table: applications may rely on the next one
		if _, behind, err := t.values.end(ctx, span{t.own.next, t.own.last}); !behind {
			return q.Next, err
		}
	}
	err := t.endAtRivals(ctx)
	if err == nil && len(t.peers) < len(r.Peers) {
		err = t.endAtFirstGap(ctx)
	}
	if err != nil {
		return 0, err
	}
	next, err := t.nextFree(ctx)
	return q.turn(next), err
}

// moveSQL advances sequence $1, whose increment is $3, so that its next value is $2. Clients can call nextval concurrently, and
// if they have just passed $2, setval would move the sequence backwards. So a short distance is covered by calling nextval
// repeatedly instead.
const moveSQL = `SELECT CASE WHEN steps > 100000 THEN setval($1::text::regclass, $2::bigint - $3::bigint)
		ELSE (SELECT count(nextval($1::text::regclass)) FROM generate_series(1, steps)) END
	FROM (SELECT div($2::bigint - %s, $3::bigint) AS steps FROM %s) q`

func (r *run) move(ctx context.Context, q *sequence, next int64) error {
	s, was := r.Servers[r.Node], q.series()
	switch to := q.turn(next); {
	case r.DryRun:
		return nil
	case to < was.next || was.class(to) != was.class(was.next): // it has adopted another range or class, or has cycled
		return s.Exec(ctx, "SELECT setval($1::text::regclass, $2, false)", schema.QuoteTable(q.TableName), next)
	}
	// Discard the values that this session has cached: nextval would return them without advancing the sequence.
	return s.Tx(ctx, nil, func(tx postgres.Tx) error {
		if _, err := tx.Exec(ctx, "DISCARD SEQUENCES"); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, fmt.Sprintf(moveSQL, q.nextSQL(), schema.QuoteTable(q.TableName)), schema.QuoteTable(q.TableName), next, q.Increment)
		return err
	})
}
