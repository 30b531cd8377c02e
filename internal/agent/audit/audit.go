// Package audit checks the outcome of replication in the background: that rows are equal, that changes arrive, and that
// constraints hold.
package audit

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"healer/config"
	"healer/events"
	"healer/internal/agent/datadir"
	"healer/internal/agent/facts"
	"healer/internal/agent/observe"
	"healer/internal/agent/publish"
	"healer/internal/agent/schedule"
	"healer/internal/data/compare/verification"
	"healer/internal/data/repair/repairs"
	"healer/internal/health/constraints"
	"healer/internal/health/delivery"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Auditor compares rows between the nodes in the background, while no node is lost.
type Auditor struct {
	Config   *config.Config
	Node     string
	Engine   *engine.Engine
	Servers  map[string]*postgres.Server
	Dir      *datadir.Dir
	Repairs  *repairs.Gate
	Reporter *publish.Reporter
	Findings *publish.Findings
	Facts    *facts.Facts
	Lags     *observe.Lags
	Table    *schedule.Table
	Log      *slog.Logger
	// Snapshot returns the last observation, and Observe makes a new one.
	Snapshot func() planner.World
	Observe  func(context.Context) planner.World
	// Acts reports whether this agent runs the plans of the cluster.
	Acts func() bool
	// CatalogChanges counts how often the catalogs were found to have changed.
	CatalogChanges func() int64
	// Note is periodic.Runner.Note.
	Note func(job string, err error)

	// verifier continuously compares the rows that are written, and whole compares entire tables. ledger lists the rows
	// that differ. Each is nil if the configuration does not need it.
	verifier *verification.Verifier
	whole    *verification.Whole
	ledger   *verification.Ledger
	// conflicts are counted by the verifier.
	conflicts conflictCounts
	// These two run regardless of the configuration.
	constraints *constraints.Watch
	delivery    *delivery.Watch
}

// Open creates the watches, and the comparisons that the configuration file enables. slot retains WAL for them. An
// Auditor that is not opened, as on a witness, does nothing.
func (a *Auditor) Open(slot string) {
	a.constraints = a.watchConstraints()
	a.delivery = a.watchDelivery()
	v := a.Config.Verification
	if v.Mode != config.VerifyContinuously && v.Every == 0 {
		return
	}
	log := a.Log.With("component", "verification")
	mesh := a.comparedMesh()
	writes := verification.Options{
		Node: a.Node, Slot: slot, Mesh: mesh, Log: log, Repair: v.Repair == config.RepairRows, Interval: v.Interval,
		RowsPerSecond: v.MaxRowsPerSecond,
	}
	// With other policies an older write may win.
	writes.Restore = writes.Repair && a.Config.Recovery.Conflicts == config.LastUpdateWins
	writes.Save = openStateFile(a, "verification.json", &writes.Saved)
	a.ledger = verification.NewLedger(writes.Saved.Differing,
		func(d verification.Difference) { a.reportDivergence(events.DivergenceFound, d) },
		func(d verification.Difference) { a.reportDivergence(events.DivergenceRepaired, d) })
	a.ledger.Clean = a.tableEqual
	whole := verification.WholeOptions{
		Cluster: a.Config.Cluster, Mesh: mesh, Mine: a.Acts, Every: v.Every, Open: v.Window.Open, Look: 6 * v.Interval,
		Repair: writes.Repair, Rechecked: v.Mode == config.VerifyContinuously,
		Ledger: a.ledger, Log: log,
	}
	whole.Save = openStateFile(a, "compared.json", &whole.Saved)
	a.whole = verification.NewWhole(whole)
	if v.Mode == config.VerifyContinuously {
		writes.Ledger = a.ledger
		writes.Owe = a.scheduleFullCheck
		writes.Compared = a.checkCompared
		writes.Conflicts = func(counts map[topology.TableName]int64) { a.conflicts.add(counts, time.Now()) }
		a.verifier = verification.New(writes)
	}
}

// openStateFile reads a file of the data directory into saved, and returns a function that writes the file. Errors are
// only logged, because the comparisons also work without their saved state.
func openStateFile[T any](a *Auditor, name string, saved *T) func(T) {
	path := a.Dir.File(name)
	if err := datadir.ReadJSON(path, saved); err != nil {
		a.Log.Warn("cannot read the saved progress of the row comparison; starting without it", "error", err)
	}
	return func(now T) {
		if err := datadir.WriteJSON(path, now); err != nil {
			a.Log.Warn("cannot save the progress of the row comparison", "error", err)
		}
	}
}

// Unverified returns the LSN from which the WAL of the agent's node has still to be compared; 0 if the continuous
// comparison is off.
func (a *Auditor) Unverified() topology.LSN {
	if a.verifier == nil {
		return 0
	}
	return a.verifier.Place()
}

// RetryRepairs schedules the differing rows for another comparison soon, because their repair may now be allowed.
func (a *Auditor) RetryRepairs() {
	if a.verifier != nil {
		a.verifier.Retry()
	}
	if a.whole != nil {
		a.whole.Retry()
	}
}

// tableEqual removes the held repairs and the repair approvals of a table in which no row differs any more.
func (a *Auditor) tableEqual(table topology.TableName, whole bool) {
	if err := a.Repairs.TableEqual(table, whole); err != nil {
		a.Log.Warn("cannot clear a repair that is on hold and no longer needed", "table", table, "error", err)
	}
}

// Start starts the watches, and the comparisons that are switched on.
func (a *Auditor) Start(ctx context.Context, group *sync.WaitGroup) {
	group.Go(func() { a.constraints.Run(ctx) })
	group.Go(func() { a.delivery.Run(ctx) })
	if a.verifier != nil {
		group.Go(func() { a.verifier.Run(ctx) })
	}
	if a.whole != nil {
		group.Go(func() { a.whole.Run(ctx) })
	}
}
