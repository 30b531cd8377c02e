package soak

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/chaos/check"
	"healer/chaos/fault"
	"healer/chaos/history"
	"healer/chaos/internal/chaoslab"
	"healer/chaos/internal/ledger"
	"healer/chaos/internal/userapp"
	"healer/chaos/scenario"
	"healer/chaos/workload"
	"healer/internal/concurrent/beat"
	"healer/internal/lab/localcluster"
)

// Outcome is the result of a run.
type Outcome struct {
	Run        check.Run
	Violations []check.Violation
	// Skipped are faults that were not made, with the reason: the event they waited for
	// did not come, or another fault used the same server or agent.
	Skipped []string
	// Healings are the losses of nodes; RTO is the longest time from a loss to its
	// verified recovery, in milliseconds.
	Healings []check.Healing
	RTO      float64
	// apps are what has written, status what the agents said when that was judged.
	apps   []application
	status string
	// files are theirs for a run that is kept.
	files map[string]any
	// before and after are what the agents used.
	before, after []history.Usage
}

// Limits are the time limits of a run.
type Limits struct {
	// Settle is how long the cluster may take to become healthy, before and after the
	// faults.
	Settle time.Duration
	// Vain is how long faults wait for their event after all others have ended.
	Vain time.Duration
	// Patience is as in check.Run.
	Patience time.Duration
}

// DefaultLimits returns limits for a small, busy machine.
func DefaultLimits() Limits {
	return Limits{Settle: 90 * time.Second, Vain: 3 * time.Second, Patience: 20 * time.Second}
}

// errNotReady means that the cluster was not healthy before a run, so nothing was tried.
var errNotReady = errors.New("the cluster is not ready for a run")

// Run runs a scenario on a lab. An error is one of the test itself, such as a fault that
// could not be made; errors of Healer are in the violations. log receives progress
// messages.
func Run(ctx context.Context, l *chaoslab.Lab, s *scenario.Scenario, lim Limits, log func(string, ...any)) (Outcome, error) {
	lim.Settle += settleTrips * s.RoundTrip
	r := &run{lab: l, s: s, lim: lim, log: log, hub: newHub()}
	err := r.run(ctx)
	return r.out, err
}

// run is a run in progress.
type run struct {
	lab  *chaoslab.Lab
	s    *scenario.Scenario
	lim  Limits
	log  func(string, ...any)
	hub  *hub
	past map[string]bool // events of earlier runs
	line *timeline
	out  Outcome
	// silent is why the clients have not written after the last fault.
	silent error
	// stops end the clients.
	stops []func()
	// rested is set once settle has been called.
	rested bool
}

func (r *run) run(ctx context.Context) (err error) {
	defer r.stopWriting()
	if err := r.prepare(ctx); errors.Is(err, userapp.ErrCommand) { // a new cluster would not help
		return err
	} else if err != nil {
		return fmt.Errorf("%w: %w", errNotReady, err)
	}
	r.out.before = r.measure(ctx)
	defer func() { r.out.after = r.measure(ctx) }()
	undo, err := r.moveApart(ctx)
	defer func() { err = errors.Join(err, undo(context.WithoutCancel(ctx))) }()
	if err != nil {
		return err
	}
	stop, err := r.lab.Follow(">", r.hub.add)
	if err != nil {
		return err
	}
	defer stop()
	r.out.Run = check.Run{Start: time.Now(), Nodes: r.lab.Names(), Lost: r.s.Expect.Lost, Engine: r.s.Engine, Patience: r.lim.Patience, HandsOff: handsOff(r.s)}
	r.line = newTimeline(r.lab, r.out.Run.Start, r.hub, r.log)
	for _, a := range r.out.apps {
		if err := a.start(ctx); err != nil {
			return err
		}
	}
	defer func() { // also after an interruption
		r.stopWriting()
		err = errors.Join(err, r.line.heal(context.WithoutCancel(ctx)))
	}()
	healthy := askEach(ctx, r.lab.Names(), r.healthOf)
	defer healthy()
	if !r.s.Roaming && !hasWallets(r.s) { // whose clients need no primary
		reigns := askEach(ctx, r.lab.Names(), r.reignsOf)
		defer func() { r.found(ledger.Violations("one_primary", overlaps(reigns()))...) }()
	}
	r.line.run(ctx, r.s.Schedule, r.lim.Vain)
	if !beat.Sleep(ctx, max(r.s.Afterwards, time.Until(r.out.Run.Start.Add(r.s.Length)))) {
		return context.Cause(ctx)
	}
	r.out.Skipped = r.line.skipped.All()
	if len(r.out.Skipped) > 0 {
		r.log("not made: %s", strings.Join(r.out.Skipped, "; "))
	}
	if err := r.line.heal(ctx, r.s.Expect.Lost...); err != nil {
		return err
	}
	r.out.Run.Healthy = healthy()
	for _, a := range r.out.apps {
		a.outlast(ctx)
	}
	return r.judge(ctx)
}

// prepare readies the cluster and the applications.
func (r *run) prepare(ctx context.Context) error {
	if err := r.reset(ctx); err != nil {
		return err
	}
	for _, kind := range applicationKinds(r.s) {
		a, err := kind.prepare(ctx, r)
		if err != nil {
			return err
		}
		r.out.apps = append(r.out.apps, a)
	}
	return r.begin(ctx)
}

// reset takes back the migrations of the last run, waits for a healthy cluster and empties the tables.
func (r *run) reset(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	if !hasWallets(r.s) { // whose cluster is new, and would replicate the DDL
		if err := r.lab.ExecAll(ctx, workload.Revert); err != nil {
			return err
		}
	}
	if err := r.await(ctx, r.ready); err != nil {
		return err
	}
	if handsOff(r.s) { // whose cluster is new
		return nil
	}
	tables := append(workload.Tables(r.lab.Names()...), workload.Namespace+".purchase", workload.Namespace+".line")
	return r.stock(ctx, "truncate "+strings.Join(tables, ", "))
}

// stock runs SQL on the first node.
func (r *run) stock(ctx context.Context, sql string) error {
	ctx, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	return r.lab.Mesh().Exec(ctx, r.lab.Names()[0], sql)
}

// begin waits until all nodes have the stock, and notes which events are older than the run.
func (r *run) begin(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	if err := r.lab.Mesh().WaitCaughtUp(ctx); err != nil {
		return err
	}
	if r.s.Engine == fault.Spock { // whose crashed servers would truncate once more
		if err := r.lab.ExecAll(ctx, "checkpoint"); err != nil {
			return err
		}
	}
	past, err := r.lab.Past(ctx)
	r.past = map[string]bool{}
	for _, e := range past {
		r.past[e.ID] = true
	}
	return err
}

// ready returns nil if the cluster is healthy, and has the standbys and the event triggers of the scenario.
func (r *run) ready(ctx context.Context) error {
	err := r.lab.Healthy(ctx)
	if err == nil && r.s.DDLTriggers {
		err = localcluster.Recording(ctx, r.lab.Mesh())
	}
	if err != nil {
		return err
	}
	return r.lab.WaitStandbys(ctx)
}

// releaseTime is how long a lock or a mark may remain that an agent is about to release: that is no leak. Agents look for
// the marks of a migration only every 5 seconds, and then need a run to remove them.
const releaseTime = 10 * time.Second

// judge waits until the cluster is at rest, reads everything, and calls the checkers.
func (r *run) judge(ctx context.Context) error {
	r.stopWriting()
	for _, a := range r.out.apps {
		a.judge(ctx)
	}
	r.settle(ctx)
	if r.silent != nil {
		r.violate("resumed", "after the last fault had ended: %v", r.silent)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	x := &r.out.Run
	var found []check.Violation
	for begin := time.Now(); ; {
		err := r.read(ctx)
		// The stored data of a run that cannot be judged has its faults too.
		x.Length, x.Faults = time.Since(x.Start), r.line.faults()
		if err != nil {
			r.violate("settled", "what the cluster has cannot be read: %v", err)
			return nil
		}
		found = check.Check(*x)
		passing := slices.ContainsFunc(found, func(v check.Violation) bool { return v.Checker == "leaks" })
		if !passing || time.Since(begin) > releaseTime || !beat.Sleep(ctx, releaseTime/20) {
			break
		}
	}
	r.found(found...)
	r.out.Healings, r.out.RTO = check.Healings(*x), check.RTO(*x)
	r.duplicates(ctx)
	r.expect()
	return nil
}

func (r *run) found(all ...check.Violation) { r.out.Violations = append(r.out.Violations, all...) }

func (r *run) violate(checker, format string, args ...any) {
	r.found(check.Violation{Checker: checker, Detail: fmt.Sprintf(format, args...)})
}

// needs records why a person is needed: a code of Healer, or a word of the run.
func (r *run) needs(why string) { r.out.Run.NeedsPerson = append(r.out.Run.NeedsPerson, why) }

// expect checks the scenario's own expectations.
func (r *run) expect() {
	x := r.s.Expect
	for _, what := range append(x.Missing(r.out.Run.Events), x.Unwanted(r.out.Run.Events)...) {
		r.violate("expect", "%s", what)
	}
	if x.RTO > 0 && r.out.RTO > float64(x.RTO.Milliseconds()) {
		r.violate("expect", "a recovery took %.0f ms, more than %s", r.out.RTO, x.RTO)
	}
}
