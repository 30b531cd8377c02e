package delivery

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"healer/internal/data/compare/evidence"
	"healer/internal/data/compare/rowsync"
	"healer/internal/mesh"
	"healer/internal/subtables"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	defaultInterval = 5 * time.Second
	// patientFor is after how many looks a state counts as a fault: migrations pass through some, node by node.
	patientFor = 3
	// patientInMigrations is how many times as long that may take around one that agents carry.
	patientInMigrations = 4
	// share is the part of the time that goes into work which is repeated.
	share = 20
	// lookLimit bounds the reading of a look.
	lookLimit = time.Minute
)

// Server is the node's. postgres.Server satisfies it.
type Server interface {
	Name() string
	JSON(ctx context.Context, into any, sql string, args ...any) error
}

// Options configure a Watch.
type Options struct {
	Server Server
	// Mesh returns all nodes as they were last observed, and whether their rows can be compared now.
	Mesh func() (g *mesh.Group, comparing bool)
	// Catalogs returns a number that differs once a catalog has changed on some node.
	Catalogs func() int64
	// Migrating reports whether a schema change is under way, which renames tables and subscribes to them node by node. It may be nil.
	Migrating func() bool
	// Unreceived returns the tables that subscriptions have not been refreshed for.
	Unreceived func() []subtables.Unreceived
	// History opens the node's WAL, and Replicas reads what a node receives from another.
	History  evidence.OpenLog
	Replicas func(ctx context.Context, node, provider string) ([]engine.Replica, error)
	// Permit returns what a comparison of single rows needs. It is not asked for a repair.
	Permit func() rowsync.Permit
	// Compare compares a whole table, and returns how many of its rows differ afterwards: none if it is not replicated in
	// all directions, or not with all changes of its rows.
	Compare func(context.Context, topology.TableName) (differing int64, err error)
	// Interval is the pause between two looks: 5 seconds by default.
	Interval time.Duration
	// Saved is what an earlier process has saved, and Save saves it for the next one.
	Saved Saved
	Save  func(Saved)
	// Report gets all findings after each look.
	Report func([]topology.Finding)
	// Note takes the result of each attempt at a job.
	Note func(job string, err error)
}

// Saved is what outlives the process.
type Saved struct {
	// Links are by subscriber. One that is not here has not been read yet.
	Links  map[string]Link `json:"links"`
	Missed []Missed        `json:"missed,omitempty"`
}

// Link is what is wrong with one.
type Link struct {
	Withheld []Withheld `json:"withheld,omitempty"`
}

// Watch follows the links from one node.
type Watch struct {
	o        Options
	node     string
	patience time.Duration
	started  time.Time
	// offers are the last that were read, by subscriber, at that state of the catalogs. They are not read again before reread.
	catalogs  int64
	offers    map[string]subtables.Offer
	reread    time.Time
	copies    map[string]*subtables.CopyProgress
	slots     map[string]*slot
	strangers map[string]stranger

	mu    sync.Mutex
	saved Saved
	// held are the tables whose changes still do not arrive, so that it is too early to compare them; nil until that is known.
	held map[topology.TableName]bool
	// found has the findings by the work that has made them, without those about Missed tables.
	found map[string][]topology.Finding
	// migrated is when a migration was last seen to be under way.
	migrated time.Time
}

// New returns a Watch that does nothing until Run.
func New(o Options) *Watch {
	o.Interval = cmp.Or(o.Interval, defaultInterval)
	w := &Watch{
		o: o, node: o.Server.Name(), patience: patientFor * o.Interval, started: time.Now(),
		saved:  Saved{Links: map[string]Link{}, Missed: slices.Clone(o.Saved.Missed)},
		offers: map[string]subtables.Offer{}, copies: map[string]*subtables.CopyProgress{}, slots: map[string]*slot{}, found: map[string][]topology.Finding{},
	}
	maps.Copy(w.saved.Links, o.Saved.Links)
	return w
}

// Run watches until ctx ends. Reading the WAL and comparing tables may take long, so each has a loop of its own.
func (w *Watch) Run(ctx context.Context) {
	var loops sync.WaitGroup
	for name, work := range map[string]func(context.Context) error{"tables": w.lookAtTables, "slots": w.lookAtSlots, "comparison": w.compare} {
		loops.Go(func() {
			for again := true; again; again = postgres.Pause(ctx, w.pause()) == nil {
				if err := work(ctx); ctx.Err() == nil {
					w.o.Note("check whether all changes reach the subscribers ("+name+")", err)
					w.report()
				}
			}
		})
	}
	loops.Wait()
}

// overdue reports whether what is amiss with a table since then is a finding. Nothing is compared during a migration, so the
// patience begins anew after one. The lock is held.
func (w *Watch) overdue(since, now time.Time) bool {
	return now.Sub(since) >= w.patience && (now.Sub(w.migrated) >= w.patience || now.Sub(since) >= patientInMigrations*w.patience)
}

// pause is short at first, so that each link is read as soon as it is known: what is wrong by then counts as intended.
func (w *Watch) pause() time.Duration {
	if time.Since(w.started) < w.patience {
		return w.o.Interval / 10
	}
	return w.o.Interval
}

func (w *Watch) report() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.o.Migrating != nil && w.o.Migrating() {
		w.migrated = time.Now()
	}
	w.o.Report(slices.Concat(w.found["withheld"], w.found["copies"], w.found["slots"], w.missedFindings(time.Now())))
}

// outgoing returns the group with the links from the node that are meant to deliver.
func (w *Watch) outgoing(g *mesh.Group) *mesh.Group {
	return g.Where(func(link engine.Pair, _ topology.Subscription) bool {
		return link.From == w.node && !suspended(g, link)
	})
}

// suspended reports whether Healer has stopped a link, and answers for what it has not delivered.
func suspended(g *mesh.Group, link engine.Pair) bool {
	to, _ := g.Seen.Node(link.To)
	_, fenced := to.FenceOf(link.From)
	return fenced || g.Seen.Rebuilding(link.From) || g.Seen.Rebuilding(link.To)
}
