// Package merge joins two histories of the same tables: that of a node which was promoted or restored without its
// last transactions, and that of the other nodes. All of them may be written to meanwhile.
//
// Its caller stops and starts the subscriptions: Survey and Apart come while the two sides do not read from each
// other, Joined once they do again. A merge keeps nothing durable but saved rows. If it is interrupted, a new one
// begins with Survey, and finds less to do.
package merge

import (
	"context"
	"fmt"
	"slices"
	"time"

	"healer/compare"
	"healer/internal/repairs"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/rescue"
	"healer/topology"
)

// Options say what is merged.
type Options struct {
	// Node is the one with the other history.
	Cluster, Node string
	Engine        *engine.Engine
	Servers       map[string]*postgres.Server
	Repair        *repairs.Repair
	// Tables are the replicated ones, Sends the publications through which each node is read.
	Tables []compare.Spec
	Sends  map[string][]string
	// Prefer is the node whose rows stand where there is no evidence. Keep is a node of the side whose rows stand
	// where the two histories do not fit together. Both may be empty.
	Prefer, Keep string
	// Replaced is the file for the losing versions of rows that both sides have written.
	Replaced string
	// DryRun is set if nothing follows Survey. The sides may then still read from each other.
	DryRun bool
	// Barrier waits until changes have passed between pairs of the other nodes. CatchUp limits a wait for a log.
	Barrier func(context.Context, []engine.Pair) error
	CatchUp time.Duration
	// Watch shows the progress of a comparison until end is called. It may be nil.
	Watch func() (progress func(compare.Progress), end func())
}

// Merge is one attempt. It has to be closed.
type Merge struct {
	Options
	seen    topology.Observation
	peers   []string
	report  Report
	since   time.Time
	parting engine.Parting
	// written is nil if the logs cannot be followed: then all tables are compared again.
	written *written
}

// New fails if the file for replaced rows could not be written. It asks no server.
func New(o Options) (m *Merge, err error) {
	if o.Watch == nil {
		o.Watch = func() (func(compare.Progress), func()) { return nil, func() {} }
	}
	m = &Merge{Options: o, report: Report{Repaired: map[string]Change{}}}
	if !o.DryRun {
		m.report.Replaced, err = openReplacedRows(o.Replaced)
	}
	return m, err
}

// Report is what was found and done so far, also after an error.
func (m *Merge) Report() Report { return m.report }

// Close ends the sessions.
func (m *Merge) Close(ctx context.Context) error {
	m.unfollow(ctx)
	if m.DryRun {
		return nil
	}
	return m.report.Replaced.close()
}

// Survey finds out what differs and which side stands, and changes no row. It fails with a permanent fault,
// rows_undecided or integrity_at_risk, if a person has to choose; a dry run only reports that. seen must have been
// read after the sides stopped reading from each other.
func (m *Merge) Survey(ctx context.Context, seen topology.Observation) (err error) {
	m.seen, m.peers = seen, slices.DeleteFunc(seen.Names(), func(n string) bool { return n == m.Node })
	if m.since, err = m.committed(ctx); err != nil {
		return err
	}
	if err := m.Barrier(ctx, m.pairs(m.peers)); err != nil {
		return err
	}
	m.parting, err = m.Engine.Parted(ctx, seen, m.Node)
	m.report.Lacks, m.report.Wrote = known(m.parting.Lacks), known(m.parting.Wrote)
	return err
}

// Apart makes the rows equal, and then those that were written meanwhile. It may fail like Survey.
func (m *Merge) Apart(ctx context.Context) (err error) {
	if m.written, err = m.follow(ctx); err != nil {
		m.note("all tables are read three times: %v", err)
	}
	since, err := m.committed(ctx)
	if err != nil {
		return err
	}
	own, others := m.deletedSinceParting()
	err = m.equalise(ctx, m.Tables, compare.Options{
		Deleted: append(own, others...), DeletedOf: m.deletedIn, Since: m.changed(), Once: m.written != nil,
	}, nil)
	if err != nil {
		return err
	}
	m.since = since
	if since, err = m.committed(ctx); err != nil {
		return err
	}
	err = m.equalise(ctx, m.sinceThen(ctx), compare.Options{Deleted: m.deletedSince()}, nil)
	m.since = since
	return err
}

// Joined makes equal what was written since the last call of it or of Apart, while all nodes read from each other.
// seen has the new subscriptions, and barrier waits for all of them.
func (m *Merge) Joined(ctx context.Context, seen topology.Observation, barrier rescue.Barrier) error {
	m.seen = seen
	if err := barrier(ctx); err != nil {
		return err
	}
	return m.equalise(ctx, m.sinceThen(ctx), compare.Options{Deleted: m.deletedSince()}, barrier)
}

// pairs are the nodes that read from one another.
func (m *Merge) pairs(among []string) (out []engine.Pair) {
	for _, n := range m.seen.Nodes {
		for _, sub := range n.Subscriptions {
			if slices.Contains(among, n.Name) && slices.Contains(among, sub.Provider) {
				out = append(out, engine.Pair{From: sub.Provider, To: n.Name})
			}
		}
	}
	return out
}

// committed is a time before which everything committed on any node can be seen there.
func (m *Merge) committed(ctx context.Context) (at time.Time, err error) {
	for _, n := range m.seen.Names() {
		t, err := m.Engine.Committed(ctx, n)
		if err != nil {
			return at, err
		}
		if at.IsZero() || t.Before(at) {
			at = t
		}
	}
	return at, nil
}

func (m *Merge) note(format string, args ...any) {
	if note := fmt.Sprintf(format, args...); !slices.Contains(m.report.Notes, note) {
		m.report.Notes = append(m.report.Notes, note)
	}
}

func known(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return &t
}

func ident(t topology.TableName) string {
	return postgres.Ident(t.Schema) + "." + postgres.Ident(t.Name)
}
