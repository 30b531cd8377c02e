package constraints

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/integrity"
	"healer/internal/mesh"
	"healer/postgres"
	"healer/topology"
)

const (
	defaultInterval = 10 * time.Second
	// countsLate is how long after a commit PostgreSQL may count its rows: an idle session does so after ten seconds.
	countsLate = 25 * time.Second
	// mostKeys limits the written rows that wait for a round, and mostRows those that are kept of a breach.
	mostKeys, mostRows = 500_000, 20
	// rowsNamed is how many rows a finding names.
	rowsNamed = 3
)

// Server is the node's. postgres.Server satisfies it.
type Server interface {
	Name() string
	JSON(ctx context.Context, into any, sql string, args ...any) error
	Session(ctx context.Context) (*pgconn.PgConn, error)
}

// Options configure a Watch.
type Options struct {
	Server Server
	// Mesh returns all nodes as they were last observed, and whether their rows should agree now.
	Mesh func() (g *mesh.Group, settled bool)
	// Replicated reads the tables that the node receives.
	Replicated func(context.Context) ([]topology.TableName, error)
	// Followed reports whether Written gets all rows that the node writes to a table.
	Followed func(topology.TableName) bool
	// Interval is the pause between two rounds: 10 seconds by default.
	Interval time.Duration
	// Saved is what an earlier process has saved, and Save saves it for the next one.
	Saved []integrity.Breach
	Save  func([]integrity.Breach)
	// Report gets all findings after each round.
	Report func([]topology.Finding)
	Log    *slog.Logger
	// Note takes the result of each attempt at a job.
	Note func(job string, err error)
}

// Watch checks the constraints of a node. Written and Unknown may be called at any time.
type Watch struct {
	o        Options
	breaches []integrity.Breach
	// conn is kept while every round has written rows, because a new session has to fill its caches.
	conn *pgconn.PgConn
	// end is where the node's WAL has ended since moved.
	end   topology.LSN
	moved time.Time
	// constraints are reused until stale, and longer unless their tables are used.
	constraints []*integrity.Constraint
	stale       time.Time
	used        bool
	sweeps      sweeps
	// awaiting has, by constraint, the children of duplicates that are not settled.
	awaiting map[string][]integrity.Offender
	// problems has the last error of each constraint.
	problems    map[string]string
	roundFailed bool

	mu      sync.Mutex
	written []bykey.RowSet
	keys    int
	unknown map[topology.TableName]bool
}

// New returns a Watch that does nothing until Run.
func New(o Options) *Watch {
	o.Interval = cmp.Or(o.Interval, defaultInterval)
	return &Watch{o: o, breaches: o.Saved, problems: map[string]string{}, unknown: map[topology.TableName]bool{}}
}

// Written has rows checked that the node has written or deleted.
func (w *Watch) Written(set bykey.RowSet) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.keys+len(set.Keys) > mostKeys {
		w.unknown[set.Table] = true
	} else if len(set.Keys) > 0 {
		w.written, w.keys = append(w.written, set), w.keys+len(set.Keys)
	}
}

// Unknown has the constraints of a table checked in full, because it is not known which of its rows were written.
func (w *Watch) Unknown(table topology.TableName) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unknown[table] = true
}

// take returns what Written and Unknown have got, and a function that puts it back.
func (w *Watch) take() (written []bykey.RowSet, unknown map[topology.TableName]bool, back func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	written, unknown = w.written, w.unknown
	w.written, w.keys, w.unknown = nil, 0, map[topology.TableName]bool{}
	return written, unknown, func() {
		for _, set := range written {
			w.Written(set)
		}
		for table := range unknown {
			w.Unknown(table)
		}
	}
}

// Run checks until ctx ends.
func (w *Watch) Run(ctx context.Context) {
	const job = "check the constraints"
	defer w.hangUp()
	for w.o.Report(findings(w.breaches)); postgres.Pause(ctx, w.o.Interval) == nil; w.o.Report(findings(w.breaches)) {
		g, settled := w.o.Mesh()
		if !settled {
			w.hangUp()
			w.o.Note(job, nil)
			continue
		}
		before := slices.Clone(w.breaches)
		if err := w.round(ctx, g); ctx.Err() == nil {
			w.roundFailed = err != nil
			w.o.Note(job, err)
		}
		if !reflect.DeepEqual(before, w.breaches) {
			w.o.Save(w.breaches)
		}
	}
}

// note logs an error unless it is the same as the last time.
func (w *Watch) note(about string, err error) {
	if err == nil {
		delete(w.problems, about)
	} else if w.problems[about] != err.Error() {
		w.problems[about] = err.Error()
		w.o.Log.Warn("cannot check all constraints; will retry", "error", err)
	}
}

// stirred reports whether the server's counters may have changed.
func (w *Watch) stirred(g *mesh.Group) bool {
	if n, _ := g.Seen.Node(w.o.Server.Name()); n.Flushed != w.end {
		w.end, w.moved = n.Flushed, time.Now()
	}
	return time.Since(w.moved) < countsLate
}

func findings(all []integrity.Breach) (out []topology.Finding) {
	for _, b := range all {
		var names []string
		for _, row := range b.Rows[:min(len(b.Rows), rowsNamed)] {
			names = append(names, b.Name(row))
		}
		f := codes.New("constraint_broken").Remedy(b.Remedy()).
			Findingf("%s: %s", b.Problem(), strings.Join(names, "; "))
		switch {
		case len(names) == 0:
			f.Detail += "the known violations are fixed, and the table is being scanned for more"
		case b.More || len(b.Rows) > rowsNamed:
			f.Detail += "; and more"
			f.Remedy += fmt.Sprintf("; to list them all: healer verify --tables %s", b.Table)
		}
		out = append(out, f)
	}
	return out
}
