package detector

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"healer/internal/concurrent/beat"
)

// Detector watches all nodes of the mesh from one agent. It is safe for
// concurrent use.
type Detector struct {
	opts Options
	log  *slog.Logger

	// mu guards judge. It is never held across a probe, a send or a delivery.
	mu    sync.Mutex
	judge *Judge

	// loops are the probe loops by the name of the probed node; made by Start.
	loops  map[string]*probeLoop
	asking asking

	// wake makes the loop evaluate at once. agents are the agents that were running at the last evaluation.
	wake     chan struct{}
	agents   []string
	watchers watchers

	cancel context.CancelFunc
	done   sync.WaitGroup
}

// New makes a Detector that does nothing until Start.
func New(opts Options) (*Detector, error) {
	if err := opts.validate(); err != nil {
		return nil, err
	}
	if opts.Now == nil {
		opts.Now = time.Now
	}
	opts.Timing = opts.Timing.withDefaults()
	// A running agent repeats its evidence every interval, and that may take half an interval to arrive.
	opts.Rules.RefuteWithin = cmp.Or(opts.Rules.RefuteWithin, opts.Timing.ProbeInterval*3/2)
	// The loop below evaluates every interval; a loaded machine may be late for
	// one or two.
	opts.Rules.PauseAfter = cmp.Or(opts.Rules.PauseAfter, max(opts.Timing.ProbeInterval*3, 600*time.Millisecond))
	opts.Rules = opts.Rules.withDefaults()
	d := &Detector{
		opts: opts, log: opts.Log, wake: make(chan struct{}, 1), loops: map[string]*probeLoop{},
		judge: NewJudge(opts.Self, opts.Members, opts.Rules, opts.Prior, opts.Now()),
	}
	for _, m := range opts.Members {
		d.loops[m] = newProbeLoop(opts.Probers[m], opts.Timing, opts.Rules, func(f Finding) { d.report(m, f) })
	}
	return d, nil
}

// probeLead is how long before each refresh of the evidence the probes are sent, so that their answers arrive in time for it.
const probeLead = 25 * time.Millisecond

// Start begins to gossip, probe and judge. It fails only if the gossip cannot listen. The goroutines run until
// Stop or Leave, even if ctx ends.
func (d *Detector) Start(ctx context.Context) error {
	if err := d.opts.Gossip.Start(ctx, inbox{d}); err != nil {
		return err
	}
	run, cancel := context.WithCancel(context.WithoutCancel(ctx))
	d.cancel = cancel
	for _, p := range d.loops {
		d.done.Go(func() { p.run(run) })
	}
	d.done.Go(func() { d.loop(run) })
	return nil
}

// Stop ends the detector without announcing anything: the others see that the
// agent is gone and go on watching the node itself.
func (d *Detector) Stop(ctx context.Context) error { return d.stop(ctx, false) }

// Leave announces a planned stop of the node, and then stops the detector. If the server is already down, it announces nothing,
// so that the others can declare a failure.
func (d *Detector) Leave(ctx context.Context) error { return d.stop(ctx, true) }

func (d *Detector) stop(ctx context.Context, leave bool) error {
	if d.cancel == nil {
		return nil
	}
	d.cancel()
	d.done.Wait()
	var farewell []Evidence
	if leave {
		d.probeOwnServer(ctx)
		// This comes last: a later report would revoke the announcement.
		d.mu.Lock()
		farewell = d.judge.Farewell(d.opts.Now())
		d.mu.Unlock()
	}
	err := d.opts.Gossip.Stop(ctx, farewell)
	d.watchers.close()
	return err
}

// probeOwnServer probes the agent's own server once more: it may have died since the last
// probe, and announcing a leave would hide that.
func (d *Detector) probeOwnServer(ctx context.Context) {
	prober, ok := d.opts.Probers[d.opts.Self]
	if !ok {
		return // a witness
	}
	timing := d.loops[d.opts.Self].adaptedTiming()
	ctx, cancel := context.WithTimeout(ctx, timing.ProbeTimeout)
	defer cancel()
	session, err := prober.Connect(ctx, timing.firstDial(), func() {})
	closeSession(session)
	if err != nil && ctx.Err() == nil {
		d.report(d.opts.Self, findingOf(err))
	}
}

// Verdicts returns the present verdict of every node, sorted by name.
func (d *Detector) Verdicts() []Verdict {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.judge.Verdicts()
}

// Paths returns the round trips that the members have measured.
func (d *Detector) Paths() []Path {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.judge.Paths(d.opts.Now())
}

// Watch returns a channel that first gives the present verdict of every node,
// and then each verdict that has changed. It never delays the detector: a reader
// that lags far behind misses verdicts that newer ones about the same node have
// replaced. It is closed when ctx ends or the detector stops.
func (d *Detector) Watch(ctx context.Context) <-chan Verdict {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.watchers.add(ctx, d.judge.Verdicts())
}

// Agents returns the sorted names of the members whose agents are running.
func (d *Detector) Agents() []string { return d.opts.Gossip.Agents() }

// Admit records that a returning node is up, and notifies all agents. Call it once no subscription to the node is still fenced
// (disabled by Healer). It returns false if this agent does not see the node as returning.
func (d *Detector) Admit(node string) bool {
	d.mu.Lock()
	ok := d.judge.Admit(node)
	d.mu.Unlock()
	d.evaluateSoon()
	return ok
}

// report passes the outcome of a probe to the judge.
func (d *Detector) report(subject string, f Finding) {
	d.mu.Lock()
	d.judge.Report(subject, f, d.opts.Now())
	changed := d.judge.News()
	d.mu.Unlock()
	if changed {
		d.evaluateSoon()
	}
}

// evaluateSoon wakes the loop. Several calls may cause one evaluation.
func (d *Detector) evaluateSoon() {
	beat.Signal(d.wake)
}

// loop evaluates whenever new evidence has arrived, and at least once per interval, because evidence expires and silence grows
// longer even without messages.
func (d *Detector) loop(ctx context.Context) {
	every := d.opts.Timing.ProbeInterval // the others repeat their evidence at the same moments
	refresh := time.NewTimer(beat.Until(time.Now(), every))
	defer refresh.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-d.wake:
			d.evaluate(ctx, false)
		case <-refresh.C:
			d.evaluate(ctx, true)
			refresh.Reset(beat.Until(time.Now(), every))
		}
	}
}

// evaluate judges all nodes, sends this agent's new evidence (all of it if refresh is set), and publishes the
// verdicts that have changed.
func (d *Detector) evaluate(ctx context.Context, refresh bool) {
	agents := d.opts.Gossip.Agents()
	if !slices.Equal(agents, d.agents) && d.opts.OnAgents != nil {
		d.opts.OnAgents()
	}
	d.agents = agents
	var suspended map[string]Suspension
	if d.opts.Suspended != nil {
		suspended = d.opts.Suspended()
	}
	now := d.opts.Now()
	d.mu.Lock()
	d.judge.Agents(agents)
	d.judge.Suspend(suspended)
	changed := d.judge.Evaluate(now)
	urgent := d.judge.Urgent(now)
	doubts := d.judge.Doubts()
	var own []Evidence
	if refresh {
		own = d.judge.Own(now)
	}
	d.watchers.publish(changed)
	d.mu.Unlock()

	if len(urgent) > 0 {
		d.opts.Gossip.Send(urgent, true)
	}
	if len(own) > 0 {
		d.opts.Gossip.Send(own, false)
	}
	for _, doubt := range doubts {
		d.ask(ctx, doubt)
	}
	for _, v := range changed {
		d.log.Info("verdict", "node", v.Node, "life", v.Life, "condition", v.Condition,
			"incarnation", v.Incarnation, "abstained", v.Abstained, "reason", v.Reason)
	}
}

// inbox is the side of the Detector that a Gossip sees.
type inbox struct{ d *Detector }

// Receive implements Inbox.
func (i inbox) Receive(from string, evidence []Evidence) {
	now := i.d.opts.Now()
	i.d.mu.Lock()
	i.d.judge.Heard(from, now)
	for _, e := range evidence {
		i.d.judge.Merge(e, now)
	}
	accused, changed := i.d.judge.Alarms(), i.d.judge.News()
	i.d.mu.Unlock()
	for _, subject := range accused {
		i.d.loops[subject].probeNow()
	}
	if changed {
		i.d.evaluateSoon()
	}
}

// State implements Inbox.
func (i inbox) State() []Evidence {
	i.d.mu.Lock()
	defer i.d.mu.Unlock()
	return i.d.judge.State(i.d.opts.Now())
}

// AgentsChanged implements Inbox.
func (i inbox) AgentsChanged() { i.d.evaluateSoon() }
