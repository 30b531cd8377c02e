package soak

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/chaos/check"
	"healer/chaos/fault"
	"healer/chaos/history"
	"healer/chaos/internal/app"
	"healer/chaos/internal/chaoslab"
	"healer/chaos/internal/oneserver"
	"healer/chaos/internal/roaming"
	"healer/chaos/internal/wallets"
	"healer/chaos/scenario"
	"healer/chaos/workload"
	"healer/events"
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
	// app is what the application of a hands-off run did, status what the agents said when it was judged.
	app    app.Record
	status string
	// followed is what the clients of the primary did.
	followed oneserver.History
	// roamed is what the roaming clients did, healthyAfter the time from the last fault to health under their load.
	roamed       roaming.History
	healthyAfter time.Duration
	// attempts are those to migrate their tables.
	attempts []roaming.Attempt
	// wallets is what the clients of a hands-off run on Spock did, verdict how that was judged.
	wallets wallets.History
	verdict wallets.Verdict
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
	work *workload.Workload
	app  *app.App
	out  Outcome
	// followers are the clients of a scenario with Primary.
	followers *oneserver.App
	// roamers are those of one with Roaming.
	roamers *roaming.App
	// doubted is what the agents keep saying about their rows in doubt.
	doubted string
	// wallets takes the place of app on Spock.
	wallets *wallets.App
}

func (r *run) run(ctx context.Context) (err error) {
	if err := r.prepare(ctx); err != nil {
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
	if err := errors.Join(r.write(ctx), r.startApp(ctx)); err != nil {
		r.stopWriting(ctx)
		return err
	}
	r.line = newTimeline(r.world(), r.out.Run.Start, r.hub, r.log)
	vain := r.lim.Vain
	if r.followers != nil {
		vain = max(vain, r.lim.Patience) // a host that has just been started takes a while to return
		r.followers.Start(context.WithoutCancel(ctx), r.out.Run.Start)
		r.line.place, r.line.writes = r.place, r.resumed
	}
	if r.s.Roaming {
		vain = max(vain, healthyWithin/2) // for a rejoin under load
		r.roam(ctx)
		r.line.world = r.world()
	}
	defer func() { err = errors.Join(err, r.end(context.WithoutCancel(ctx))) }()
	stopAsking := r.askAgents(ctx)
	defer stopAsking()
	if !r.s.Roaming && r.wallets == nil { // whose clients need no primary
		defer r.watchPrimaries(ctx)()
	}
	r.line.run(ctx, r.s.Schedule, vain)
	if !beat.Sleep(ctx, max(r.s.Afterwards, time.Until(r.out.Run.Start.Add(r.s.Length)))) {
		return context.Cause(ctx)
	}
	r.out.Skipped, _ = r.line.notMade()
	if len(r.out.Skipped) > 0 {
		r.log("not made: %s", strings.Join(r.out.Skipped, "; "))
	}
	_, troubles := r.line.notMade()
	if err := errors.Join(append(troubles, r.line.heal(ctx, r.s.Expect.Lost...))...); err != nil {
		return err
	}
	silent := r.resumed(ctx)
	stopAsking()
	r.healUnderLoad(ctx)
	err = r.judge(ctx)
	for _, outage := range r.line.outages {
		r.violate("available", "%s", outage)
	}
	if silent != nil && err == nil {
		r.violate("resumed", "after the last fault had ended: %v", silent)
	}
	return err
}

// world returns the cluster, with its clients if it has some.
func (r *run) world() fault.World {
	if r.wallets != nil {
		return struct {
			fault.World
			*wallets.App
		}{r.lab, r.wallets}
	}
	if r.work == nil && r.roamers != nil {
		return struct {
			fault.World
			*roaming.App
		}{r.lab, r.roamers}
	}
	if r.work == nil {
		return r.lab
	}
	if r.app != nil {
		return struct {
			fault.World
			fault.Application
			*app.App
		}{r.lab, r.work, r.app}
	}
	return struct {
		fault.World
		fault.Application
	}{r.lab, r.work}
}

// prepare takes back the migrations of the last run, waits for a healthy cluster and empties the tables.
func (r *run) prepare(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	mesh := r.lab.Mesh()
	if !hasWallets(r.s) { // whose cluster is new, and would replicate the DDL
		for _, n := range mesh.Names() {
			if err := mesh.Exec(ctx, n, workload.Revert); err != nil {
				return err
			}
		}
	}
	if err := localcluster.Await(ctx, r.telling(r.lab.Healthy)); err != nil {
		return err
	}
	if err := errors.Join(r.lab.WaitStandbys(ctx), r.awaitTriggers(ctx)); err != nil {
		return err
	}
	if err := r.stock(ctx); err != nil {
		return err
	}
	if err := mesh.WaitCaughtUp(ctx); err != nil {
		return err
	}
	if r.s.Engine == fault.Spock { // whose crashed servers would truncate once more
		for _, n := range mesh.Names() {
			if err := mesh.Exec(ctx, n, "checkpoint"); err != nil {
				return err
			}
		}
	}
	past, err := r.lab.Past(ctx)
	r.past = map[string]bool{}
	for _, e := range past {
		r.past[e.ID] = true
	}
	return err
}

// stock leaves the tables as the clients expect them.
func (r *run) stock(ctx context.Context) error {
	mesh := r.lab.Mesh()
	first := mesh.Names()[0]
	switch {
	case r.s.Primary: // its cluster is new, and only the primary may be written
		return r.follow(ctx)
	case hasWallets(r.s):
		return mesh.Exec(ctx, first, wallets.Stock())
	}
	tables := append(workload.Tables(mesh.Names()...), workload.Namespace+".purchase", workload.Namespace+".line")
	if err := mesh.Exec(ctx, first, "truncate "+strings.Join(tables, ", ")); err != nil || !r.s.HandsOff {
		return err
	}
	return mesh.Exec(ctx, first, app.Stock())
}

// write starts the clients.
func (r *run) write(ctx context.Context) (err error) {
	w := r.s.Workload
	if w.None {
		return nil
	}
	o := workload.Options{
		Clients: w.Clients, Pace: w.Pace, LargeRows: w.LargeRows, Rates: cmp.Or(w.Rates, defaultRates()), Seed: r.s.Seed, Start: r.out.Run.Start,
		Nodes: r.nodes(),
	}
	r.work, err = workload.Start(context.WithoutCancel(ctx), o)
	return err
}

func (r *run) nodes() (all []workload.Node) {
	for _, s := range r.lab.Mesh().Nodes() {
		all = append(all, workload.Node{Name: s.Name(), On: s})
	}
	return all
}

// defaultRates are those of a scenario that names none. They include the tables with a foreign key, so
// that the checker parents has something to judge in every kind of run.
func defaultRates() workload.Rates {
	r := workload.DefaultRates()
	r.Buy, r.Amend, r.Expire = 8, 5, 2
	return r
}

// stopWriting ends the clients; it may be called again.
func (r *run) stopWriting(ctx context.Context) {
	if r.app != nil {
		r.app.Stop()
	}
	if r.followers != nil {
		r.followers.Stop()
	}
	if r.roamers != nil {
		r.roamers.Stop()
	}
	if r.wallets != nil {
		r.wallets.Stop()
	}
	if r.work == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	got := r.work.Stop(ctx)
	r.out.Run.Transactions, r.out.Run.Samples = got.Transactions, got.Samples
	r.work = nil
}

// end heals everything, also after an interrupted run.
func (r *run) end(ctx context.Context) error {
	r.stopWriting(ctx)
	return r.line.heal(ctx)
}

// releaseTime is how long a lock may remain that an agent is about to release: that is no
// leak.
const releaseTime = 5 * time.Second

// judge waits until the cluster is at rest, reads everything, and calls the checkers.
func (r *run) judge(ctx context.Context) error {
	r.stopWriting(ctx)
	r.converge(ctx)
	r.judgeWallets(ctx)
	stopped := time.Now()
	if err := r.settled(ctx); err != nil {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		r.violate("settled", "%s after the last fault had ended: %v", r.lim.Settle, err)
	}
	r.judgeFollowers(ctx, stopped)
	r.judgeRoamers(ctx)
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
		if !passing || time.Since(begin) > releaseTime || !beat.Sleep(ctx, releaseTime/10) {
			break
		}
	}
	r.out.Violations = append(r.out.Violations, found...)
	r.out.Healings, r.out.RTO = check.Healings(*x), check.RTO(*x)
	r.duplicates(ctx)
	r.expect()
	return nil
}

func (r *run) violate(checker, format string, args ...any) {
	r.out.Violations = append(r.out.Violations, check.Violation{Checker: checker, Detail: fmt.Sprintf(format, args...)})
}

// survivors returns the nodes that are running at the end.
func (r *run) survivors() []string {
	return slices.DeleteFunc(r.lab.Names(), func(n string) bool { return slices.Contains(r.s.Expect.Lost, n) })
}

// settled waits until nothing more is expected to happen. Missing events are found when
// the events are judged.
func (r *run) settled(ctx context.Context) error {
	if len(r.out.Violations) > 0 || len(r.out.Run.NeedsPerson) > 0 {
		return nil // the application has waited long enough
	}
	rest, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	at := r.lab.Healthy
	if len(r.s.Expect.Lost) > 0 {
		at = r.concluded
	}
	if err := localcluster.Await(rest, r.orPerson(r.telling(r.operating(at)))); err != nil || len(r.out.Run.NeedsPerson) > 0 {
		return err
	}
	// An agent's status may be healthy, or refused, before the event about it is
	// received.
	expected, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	r.hub.awaitAll(expected, r.s.Expect)
	if err := r.compared(ctx); err != nil {
		return err
	}
	equal, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	return r.lab.Mesh().WaitCaughtUp(equal, r.survivors()...)
}

// telling returns a condition that says now and then why it does not hold yet.
func (r *run) telling(cond func(context.Context) error) func(context.Context) error {
	const every = 5 * time.Second
	told := time.Now()
	return func(ctx context.Context) error {
		err := cond(ctx)
		if err != nil && time.Since(told) > every {
			told = time.Now()
			r.log("waiting: %v", err)
		}
		return err
	}
}

// secondThoughts is how long Healer has, with all nodes back, to decide what it had left to a person.
const secondThoughts = 15 * time.Second

// orPerson returns a condition that also holds when Healer keeps waiting for a person, and records that.
func (r *run) orPerson(rests func(context.Context) error) func(context.Context) error {
	since := time.Now()
	return func(ctx context.Context) error {
		err := rests(ctx)
		needs := check.NeedsPerson(r.hub.all())
		if err == nil || len(needs) == 0 || len(r.out.Run.Decisions) > 0 {
			since = time.Now()
		} else if time.Since(since) > min(secondThoughts, r.lim.Settle/2) {
			r.out.Run.NeedsPerson, err = needs, nil
		}
		return err
	}
}

// compared waits until every row that was changed silently is equal again, on healthy nodes.
func (r *run) compared(ctx context.Context) error {
	if !r.s.Verify || len(r.s.Expect.Lost) > 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	return localcluster.Await(ctx, func(ctx context.Context) error {
		all, err := r.lab.Past(ctx)
		if err != nil {
			return err
		}
		if left := check.Unfound(check.Run{Start: r.out.Run.Start, Faults: r.line.faults(), Events: all}); len(left) > 0 {
			return errors.New(left[0])
		}
		return errors.Join(r.lab.Healthy(ctx), r.alike(ctx, `md5(string_agg(id || v, ',' order by id))`, fault.Drift))
	})
}

// alike: every server has the same digest of a table.
func (r *run) alike(ctx context.Context, digest, table string) error {
	has := map[string]string{}
	for _, n := range r.lab.Names() {
		got, err := r.lab.SQL(n).Texts(ctx, `select `+digest+` from `+table)
		if err != nil {
			return err
		}
		has[got[0]] = n
	}
	if len(has) > 1 {
		return fmt.Errorf("%s is not the same on %s", table, strings.Join(slices.Sorted(maps.Values(has)), " and "))
	}
	return nil
}

// concluded: each node that stays lost was recovered from or refused.
func (r *run) concluded(context.Context) error {
	for _, n := range r.s.Expect.Lost {
		if !slices.ContainsFunc(r.hub.all(), func(e events.Event) bool {
			return e.Subject == n && slices.Contains([]events.Kind{events.RecoveryVerified, events.RecoveryIncomplete, events.RecoveryRefused}, e.Kind())
		}) {
			return fmt.Errorf("the loss of %s was neither recovered from nor refused", n)
		}
	}
	return nil
}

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
