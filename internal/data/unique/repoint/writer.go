package repoint

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/gate"
	"healer/internal/data/unique/duplicate"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Options hold the callbacks through which a Writer reports to its caller.
type Options struct {
	// Merging must record on the server, in a mark, that two children are being combined. It is called before one of them is
	// deleted.
	Merging func(context.Context, topology.Duplicate) error
	// Moved is called with each key that a child has lost or gained, because changes in transit may miss those rows.
	Moved func(table topology.TableName, columns []string, key keyset.Key)
}

// Writer carries out verdicts about duplicates on all nodes. It is not safe for concurrent use.
type Writer struct {
	Options
	nodes []*node
	gate  gate.Gate
	// listed holds the tables in which colliding rows always describe the same thing.
	listed []topology.TableName
	// calling is held while a function of the Options runs.
	calling sync.Mutex
}

// Result is what a pass over the nodes has done.
type Result struct {
	// Rows is how many were written, on all nodes together.
	Rows int
	// Again is set if rows were written, or were skipped because a client had locked or changed them.
	Again bool
	// Caused is set if children were marked to be combined. Their own children are left to the next pass.
	Caused bool
	// Refused holds, by the ID of a combination, why a child cannot be given the other parent.
	Refused map[string]error
}

// Open returns a Writer for the peers. It changes the settings of their sessions.
func Open(ctx context.Context, peers []bykey.Peer, o Options) (*Writer, error) {
	v, err := bykey.Join(ctx, peers, keyset.New(), bykey.Policy{})
	if err != nil {
		return nil, err
	}
	w := &Writer{Options: o, gate: peers[0].Gate}
	for _, s := range v.Survivors {
		// Commits can be asynchronous, because the mark that ends a combination flushes them. With hash joins, a child table
		// without an index is read only once for all combinations.
		settings := []db.Setting{db.Set("synchronous_commit", "off"), db.Set("enable_hashjoin", "on"), db.Set("lock_timeout", "5s")}
		if err := db.Configure(ctx, s.Conn, settings); err != nil {
			return nil, s.Wrap(err)
		}
		peer := peers[slices.IndexFunc(peers, func(p bykey.Peer) bool { return p.Node == s.Node })]
		evidenceNode := evidence.Node{Name: s.Node, Conn: s.Conn, Authors: s.Names, History: peer.History}
		w.nodes = append(w.nodes, &node{Survivor: s, evidenceNode: evidenceNode, tables: map[topology.TableName]*table{}, indexes: schema.Indexes{}})
	}
	if docket, is := w.gate.(gate.Docket); is {
		listed, err := schema.ReadListed(ctx, peers[0].Conn, docket.Merged())
		if err != nil {
			return nil, err
		}
		for _, t := range listed {
			w.listed = append(w.listed, t.Name)
		}
	}
	return w, nil
}

// Carry does whatever is left to do for verdicts in which the first row loses.
func (w *Writer) Carry(ctx context.Context, verdicts []duplicate.Verdict) (Result, error) {
	reused, err := w.findReused(ctx, verdicts)
	if err != nil {
		return Result{}, err
	}
	return w.onAll(func(p *pass) error {
		p.reused = reused
		return errors.Join(p.carry(ctx, verdicts), p.Release(ctx))
	})
}

// Rehearse tries out combinations that have not started, and returns Result.Refused for them. It updates each child and rolls
// back.
func (w *Writer) Rehearse(ctx context.Context, combinations []topology.Duplicate) (map[string]error, error) {
	res, err := w.onAll(func(p *pass) error {
		p.rehearsal = true
		if err := p.exec(ctx, "BEGIN; SET LOCAL lock_timeout = '200ms'; SAVEPOINT "+rehearsed); err != nil {
			return err
		}
		return errors.Join(p.sweep(ctx, combinations), p.exec(ctx, "ROLLBACK"))
	})
	return res.Refused, err
}

// rehearsed is the savepoint to which a rehearsal returns after each write, so that it holds no lock on a row.
const rehearsed = "healer_rehearsal"

// onAll makes a pass on all nodes at the same time.
func (w *Writer) onAll(do func(*pass) error) (Result, error) {
	each := make([]Result, len(w.nodes))
	err := parallel.Each(w.nodes, func(i int, n *node) error {
		each[i].Refused = map[string]error{}
		if err := do(&pass{Writer: w, node: n, Result: &each[i]}); err != nil {
			return fmt.Errorf("cannot merge duplicate rows on %s: %w", n.Node, err)
		}
		return nil
	})
	all := Result{Refused: map[string]error{}}
	for _, res := range slices.Backward(each) {
		all.Rows, all.Again, all.Caused = all.Rows+res.Rows, all.Again || res.Again, all.Caused || res.Caused
		maps.Copy(all.Refused, res.Refused)
	}
	return all, err
}

// pass is the state of a Writer's work on one node.
type pass struct {
	*Writer
	*node
	*Result
	rehearsal bool
	authors   map[uint32]string
	reused    map[reuse]bool
}

func (p *pass) carry(ctx context.Context, verdicts []duplicate.Verdict) (err error) {
	p.authors, err = db.ReadAuthors(ctx, p.Conn, p.Node, p.Names)
	if err != nil {
		return err
	}
	saved, err := p.saveLosers(ctx, verdicts)
	if err == nil {
		err = p.swap(ctx, verdicts, saved)
	}
	if err != nil {
		return err
	}
	var combinations []topology.Duplicate
	for _, v := range verdicts {
		row, present := saved[v.ID()]
		if present {
			present, err = p.replace(ctx, v, string(row[0]))
			if err != nil {
				return err
			}
		}
		if !present && v.Outcome == duplicate.Combine {
			combinations = append(combinations, v.Duplicate)
		}
	}
	return p.sweep(ctx, combinations)
}

// save asks the gate for permission, and saves the versions. As with other duplicates, the rows do not count towards the size
// limit of a repair: a combination that was held half-way would leave children without a parent.
func (p *pass) save(ctx context.Context, versions []gate.Saved) error {
	if p.rehearsal || len(versions) == 0 {
		return nil
	}
	if err := gate.Of(p.gate).Admit(ctx, gate.Intent{Table: versions[0].Table, Nodes: []string{p.Node}, Rows: len(versions)}); err != nil {
		return err
	}
	now, err := db.Now(ctx, p.Conn)
	if err != nil {
		return err
	}
	for i := range versions {
		versions[i].Node = p.Node
		versions[i].SavedAt = keyset.Time(max(now, keyset.MicrosOrUnknown(versions[i].At)+1)) // another node's clock may be ahead
	}
	return p.gate.Save(ctx, versions)
}

// sqlState returns the code of a server's error; empty for any other.
func sqlState(err error) string {
	if pg, is := errors.AsType[*pgconn.PgError](err); is {
		return pg.Code
	}
	return ""
}

// busy reports whether the error comes from a lock or serialization conflict with a client.
func busy(err error) bool {
	return slices.Contains([]string{"55P03", "40P01", "40001"}, sqlState(err)) // lock_not_available, deadlock_detected, serialization_failure
}

// refuses reports whether the data, a table's definition, its privileges or a trigger prevent a write.
func refuses(err error) bool {
	code := sqlState(err)
	return len(code) == 5 && slices.Contains([]string{"22", "23", "42", "44", "55", "P0", "0A"}, code[:2]) && !busy(err)
}
