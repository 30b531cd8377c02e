package verification

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"healer/internal/concurrent/beat"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/sql/keyset"
	"healer/postgres"
	"healer/topology"
)

// WholeOptions configure a Whole.
type WholeOptions struct {
	Cluster string
	Mesh    Mesh
	// Mine reports whether this agent is the one that runs the scheduled comparison of all tables.
	Mine func() bool
	// Every is how often each table is compared; 0 means only on request (see Owe). Open reports whether a scheduled
	// comparison may start now.
	Every time.Duration
	Open  func(now time.Time) bool
	// Look is how often it is checked whether a table is due: a minute by default.
	Look time.Duration
	// Repair makes rows equal that differ: the last update wins.
	Repair bool
	// Rechecked is true if a Verifier rechecks the rows that differ, so that Whole need not.
	Rechecked bool
	// Saved is what an earlier process has saved, and Save saves it for the next one.
	Saved Tables
	Save  func(Tables)
	// Ledger gets the rows that differ.
	Ledger *Ledger
	Log    *slog.Logger
}

// Tables is the state of a Whole that survives a restart.
type Tables struct {
	// Compared is when each table was compared whole, by its name.
	Compared map[string]time.Time `json:"compared"`
	// Owed lists the tables that need a full comparison because their written rows are unknown.
	Owed []Owed `json:"owed,omitempty"`
}

// Owed is a table that has to be compared whole.
type Owed struct {
	Table topology.TableName `json:"table"`
	Why   string             `json:"why"`
	// At is when the comparison was last requested. One that started earlier does not count.
	At time.Time `json:"at"`
}

const (
	defaultLook = time.Minute
	// againAfterWhole is the usual minimum time between two full comparisons of a table.
	againAfterWhole = 15 * time.Minute
	// If a table needs a full comparison because so many rows were written, wait wholePause times as long as the last one
	// took. While a table waits for that, check checksWhileWaiting times as often whether it is due.
	wholePause, checksWhileWaiting = 10, 6
	// gentle is the pause after each statement that reads a table. It keeps the load low, and nobody is waiting for the result.
	gentle = 50 * time.Millisecond
)

// Whole compares whole tables, one at a time: those for which a comparison was requested, and all of them on a schedule. A
// restarted agent continues with the next table.
type Whole struct {
	o WholeOptions
	// tried is when each table was last tried; only Run uses it.
	tried map[topology.TableName]attempt
	retry chan struct{}
	// bulk holds the tables that are owed only because many rows were written. Adding one starts a pass over the owed tables at
	// once.
	bulk *waitTimes

	// saving serialises calls of Save, so that an older state cannot replace a newer one.
	saving sync.Mutex
	mu     sync.Mutex
	state  Tables
	// missing is true while some table has never been compared.
	missing bool
	// failed holds the tables whose last attempt failed. The value is the error if the attempt before that failed too.
	failed map[topology.TableName]string
}

// attempt is when a comparison of a table began, and how long it took without the waits for replication; 0 if it has failed.
type attempt struct {
	at   time.Time
	took time.Duration
}

// NewWhole returns a Whole that does nothing until Run.
func NewWhole(o WholeOptions) *Whole {
	if o.Look <= 0 {
		o.Look = defaultLook
	}
	w := &Whole{o: o, state: o.Saved, tried: map[topology.TableName]attempt{}, retry: make(chan struct{}, 1), missing: true}
	w.failed, w.bulk = map[topology.TableName]string{}, newWaitTimes()
	for _, o := range o.Saved.Owed {
		if o.Why == bykey.TooMany {
			w.bulk.add(o)
		}
	}
	if w.state.Compared == nil {
		w.state.Compared = map[string]time.Time{}
	}
	return w
}

// Run compares until ctx ends.
func (w *Whole) Run(ctx context.Context) {
	reported := ""
	for w.await(ctx) {
		problem := ""
		if err := w.pass(ctx); err != nil && ctx.Err() == nil {
			problem = err.Error()
		}
		if problem != "" && problem != reported {
			w.o.Log.Warn("cannot compare a whole table; will retry", "error", problem)
		}
		reported = problem
	}
}

// await waits for the next pass over the owed tables; false if ctx has ended.
func (w *Whole) await(ctx context.Context) bool {
	look := w.o.Look
	if table, _ := w.bulk.oldest(); table.Name != "" {
		look /= checksWhileWaiting
	}
	select {
	case <-ctx.Done():
	case <-time.After(look):
	case <-w.bulk.added:
		_ = postgres.Pause(ctx, gentle) // let the other tables of the same round arrive
	case <-w.retry:
		if w.o.Repair {
			clear(w.tried)
		}
	}
	return ctx.Err() == nil
}

// Retry compares the tables with differing rows again now, and repairs them.
func (w *Whole) Retry() {
	beat.Signal(w.retry)
}

// Owe requests a full comparison of a table as soon as possible.
func (w *Whole) Owe(table topology.TableName, why string) {
	w.change(func(t *Tables) {
		i := slices.IndexFunc(t.Owed, func(o Owed) bool { return o.Table == table })
		if i < 0 {
			w.o.Log.Info("a whole table has to be compared", "table", table, "why", why)
			i = len(t.Owed)
			t.Owed = append(t.Owed, Owed{Table: table})
		}
		t.Owed[i].Why, t.Owed[i].At = why, time.Now().UTC()
		if why == bykey.TooMany {
			w.bulk.add(t.Owed[i])
		}
	})
}

// Behind returns why written rows have waited more than a minute for their comparison, not counting replication lag; "" if
// none have.
func (w *Whole) Behind() string {
	if table, waited := w.bulk.oldest(); waited > lateAfter {
		return "table " + table.String() + " is compared whole, because " + bykey.TooMany
	}
	return ""
}

// change changes the state and saves it.
func (w *Whole) change(how func(*Tables)) {
	w.saving.Lock()
	defer w.saving.Unlock()
	w.mu.Lock()
	now := Tables{Compared: maps.Clone(w.state.Compared), Owed: slices.Clone(w.state.Owed)} // readers may have the old one
	how(&now)
	w.state = now
	w.mu.Unlock()
	w.o.Save(now)
}

// Owed returns the tables whose requested comparison is still outstanding.
func (w *Whole) Owed() []Owed {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.Owed
}

// Oldest returns the time of the least recent comparison of any table; zero if some table has never been compared.
func (w *Whole) Oldest() time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.missing || len(w.state.Compared) == 0 {
		return time.Time{}
	}
	return slices.MinFunc(slices.Collect(maps.Values(w.state.Compared)), time.Time.Compare)
}

// Failing returns the error of a table whose comparison has failed twice in a row, or "".
func (w *Whole) Failing() (why string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, text := range w.failed {
		why = max(why, text)
	}
	return why
}

// noteAttempt records the result of comparing a table. A failure does not count against the table if the mesh has a problem.
func (w *Whole) noteAttempt(name topology.TableName, err error) {
	_, obstacle := w.o.Mesh.Last()
	w.mu.Lock()
	defer w.mu.Unlock()
	switch _, again := w.failed[name]; {
	case err == nil, obstacle != "":
		delete(w.failed, name)
	case again:
		w.failed[name] = name.String() + ": " + strings.TrimPrefix(err.Error(), "table "+name.String()+": ")
	default:
		w.failed[name] = ""
	}
}

// pass compares the tables that are due.
func (w *Whole) pass(ctx context.Context) (err error) {
	obs, obstacle := w.o.Mesh.Last()
	scheduled := w.o.Every > 0 && w.o.Mine() && w.o.Open(time.Now())
	differing, _ := w.o.Ledger.Rows()
	if obstacle != "" || !scheduled && len(w.Owed()) == 0 && len(differing) == 0 && w.Failing() == "" {
		return nil
	}
	r, err := w.o.Mesh.read(ctx, obs)
	if err != nil {
		return err
	}
	for _, name := range w.due(r, scheduled, differing, time.Now()) {
		failed := w.compare(ctx, &r, name)
		w.noteAttempt(name, failed)
		err = errors.Join(err, failed)
		if ctx.Err() != nil || scheduled && !w.o.Open(time.Now()) {
			break
		}
	}
	return err
}

// due returns the tables to compare. First come those that keep failing, were requested, or have differing rows that no
// Verifier rechecks. Then come the scheduled ones, least recently compared first.
func (w *Whole) due(r replicated, scheduled bool, differing []Difference, now time.Time) (out []topology.TableName) {
	gone := func(name topology.TableName) bool { _, yes := r.specs[name]; return !yes }
	w.change(func(t *Tables) {
		t.Owed = slices.DeleteFunc(t.Owed, func(o Owed) bool { return gone(o.Table) })
		names := map[string]bool{}
		for name := range r.specs {
			names[name.String()] = true
		}
		maps.DeleteFunc(t.Compared, func(name string, _ time.Time) bool { return !names[name] })
	})
	w.o.Ledger.keep(func(name topology.TableName) bool { return !gone(name) })
	w.bulk.drop(gone)
	w.mu.Lock()
	defer w.mu.Unlock()
	add := func(name topology.TableName) {
		if !gone(name) && !slices.Contains(out, name) && now.Sub(w.tried[name].at) >= w.pause(name) {
			out = append(out, name)
		}
	}
	maps.DeleteFunc(w.failed, func(name topology.TableName, _ string) bool { return gone(name) })
	for name, why := range w.failed {
		if why != "" && (w.o.Every == 0 || w.o.Open(now)) { // even if it is another agent's turn by now
			add(name)
		}
	}
	for _, o := range w.state.Owed {
		add(o.Table)
	}
	for _, d := range differing {
		if !w.o.Rechecked || len(d.Columns) == 0 {
			add(d.Table)
		}
	}
	w.missing = false
	var turn []topology.TableName
	last := func(name topology.TableName) time.Time { return w.state.Compared[name.String()] }
	for name := range r.specs {
		w.missing = w.missing || last(name).IsZero()
		if scheduled && now.Sub(last(name)) >= w.o.Every {
			turn = append(turn, name)
		}
	}
	slices.SortFunc(turn, func(a, b topology.TableName) int { return last(a).Compare(last(b)) })
	for _, name := range turn {
		add(name)
	}
	return out
}

// pause returns the minimum time between the starts of two comparisons of a table.
func (w *Whole) pause(name topology.TableName) time.Duration {
	usual := min(againAfterWhole, max(w.o.Every, 10*w.o.Look))
	switch took := w.tried[name].took; {
	case !w.bulk.has(name):
		return usual
	case took == 0:
		return w.o.Look
	default:
		return min(usual, wholePause*took)
	}
}

// compare compares one table, and records which of its rows differ. It refreshes the list of tables if that is stale.
func (w *Whole) compare(ctx context.Context, r *replicated, name topology.TableName) error {
	began, working := time.Now(), w.bulk.now()
	w.tried[name] = attempt{at: began}
	obs, obstacle := w.o.Mesh.Last()
	if obstacle != "" {
		return errors.New(obstacle)
	}
	if r.stale() {
		now, err := w.o.Mesh.read(ctx, obs)
		if err != nil {
			return err
		}
		*r = now
	}
	spec, replicated := r.specs[name]
	if !replicated {
		return nil // no longer replicated; the next pass forgets it
	}
	report, err := w.o.Mesh.store().whole(ctx, r.group, spec, rowsync.Options{
		Cluster: w.o.Cluster, Concurrency: 1, Pause: gentle, Winner: rowsync.ByEvidence{Strict: true}, Purposeful: true, Barrier: w.bulk.except(r.group.Barrier),
	})
	if err != nil {
		return err
	}
	t := report.Tables[0]
	if t.Problem != "" {
		return errors.New("table " + t.Table + ": " + t.Problem)
	}
	if t.Differing > 0 {
		if err := w.o.Mesh.confirm(ctx, spec); err != nil {
			return fmt.Errorf("table %s: %w", t.Table, err)
		}
	}
	w.o.Log.Info("a whole table was compared", "table", t.Table, "rows", report.Rows, "differing", t.Differing, "took", time.Since(began).Round(time.Millisecond))
	more := w.recordResults(name, t, report.Differences, began)
	if w.o.Repair && t.Differing > 0 {
		switch left, err := w.repair(ctx, *r, name); {
		case err == nil:
			more = left
		case !permit.Withheld(err):
			return fmt.Errorf("table %s: %w", t.Table, err)
		case more: // only the rows that are listed individually are retried
			w.Owe(name, ManyDiffer)
		default: // another agent may just have repaired them
			w.o.Ledger.noteClean(name, false)
		}
	}
	w.tried[name] = attempt{at: began, took: max(w.bulk.now()-working, 1)}
	w.change(func(all *Tables) {
		w.bulk.compared(name, began, working)
		all.Compared[t.Table] = began.UTC()
		all.Owed = slices.DeleteFunc(all.Owed, func(o Owed) bool { return !more && o.Table == name && o.At.Before(began) })
	})
	return nil
}

// repair repairs the rows of a table, and records those that still differ.
func (w *Whole) repair(ctx context.Context, r replicated, name topology.TableName) (more bool, err error) {
	if err := w.o.Mesh.admit(ctx, r.specs[name]); err != nil {
		return true, err
	}
	began := time.Now()
	report, err := w.o.Mesh.store().whole(ctx, r.group, r.specs[name], rowsync.Options{
		Cluster: w.o.Cluster, Concurrency: 1, Purposeful: true, Repair: true, Winner: rowsync.ByEvidence{Strict: true}, Barrier: r.group.Barrier,
		Guard: func(ctx context.Context) error { return w.o.Mesh.confirm(ctx, r.specs[name]) },
	})
	if err != nil {
		return true, err
	}
	t := report.Tables[0]
	left := slices.DeleteFunc(report.Differences, func(d rowsync.Difference) bool { return d.State == string(bykey.RowRepaired) })
	t.Differing, t.Listed = t.Differing-t.Repaired, int64(len(left))
	w.o.Log.Warn("rows of a table were made equal", "table", t.Table, "repaired", t.Repaired, "left", t.Differing, "problem", t.Problem)
	return w.recordResults(name, t, left, began) || t.Problem != "", nil
}

// recordResults records the result in the list of differing rows. more is true if rows differ that the list does not track
// individually.
func (w *Whole) recordResults(name topology.TableName, t rowsync.Table, found []rowsync.Difference, began time.Time) (more bool) {
	differing := map[string]bool{}
	more = t.Partial()
	for _, d := range found {
		row := Row{Table: name, Columns: t.Key, Key: d.Key}
		if d.Key == nil {
			row.Columns, row.Key = nil, keyset.Key{d.Row}
		}
		differing[row.likeness()] = true
		if d.State == string(bykey.RowUnsettled) {
			continue
		}
		more = !w.o.Ledger.differs(row, d.RowVersions(), bykey.Wrote{}, undecided(w.o.Repair, d.Reason)) || more
	}
	w.o.Ledger.whole(name, began, differing, more)
	return more
}
