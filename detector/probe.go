package detector

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"healer/internal/concurrent/beat"
)

// probeLoop watches one node through one session at a time. There is never
// more than one probe in flight: one that gets no answer is reported as
// unanswered repeatedly while it goes on waiting, so a hung server is not
// loaded with further connections, and its first answer is seen at once.
type probeLoop struct {
	prober Prober
	// timing and rules hold the probe intervals and timeouts for a nearby server; adaptedTiming lengthens them for a distant one.
	timing  Timing
	rules   Rules
	report  func(Finding)
	kinds   table
	silence silence

	// mu guards the fields that probeNow and adaptedTiming use.
	mu    sync.Mutex
	trips roundTrips
	asked bool
	// probed is when the last probe began; endPause ends a pause between two.
	probed   time.Time
	endPause context.CancelFunc
}

func newProbeLoop(prober Prober, timing Timing, rules Rules, report func(Finding)) *probeLoop {
	return &probeLoop{
		prober: prober, timing: timing, rules: rules, report: report, kinds: newTable(), silence: silence{tick: timing.tick()},
	}
}

// adaptedTiming returns the timing, adapted to the measured round trips.
func (p *probeLoop) adaptedTiming() Timing {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.timing.forRoundTrip(p.trips.usual, p.rules)
}

// tick is the time between two checks of a probe that waits.
func (t Timing) tick() time.Duration { return max(t.ProbeInterval/2, time.Millisecond) }

// silence measures how long a server has not answered while this process was running. A late check means that the process was
// stalled and may have an unread answer, so that period counts as only one tick.
type silence struct {
	tick time.Duration
	last time.Time // zero while the server answers
	sum  time.Duration
}

// begin starts the measurement, unless it is already running.
func (s *silence) begin(now time.Time) {
	if s.last.IsZero() {
		s.last, s.sum = now, 0
	}
}

// pass counts the time since the last check and reports whether the process was
// stalled in it.
func (s *silence) pass(now time.Time) (passed time.Duration, stalled bool) {
	if s.last.IsZero() {
		return 0, false
	}
	passed = now.Sub(s.last)
	stalled = passed > 2*s.tick
	if stalled {
		passed = s.tick
	}
	s.last, s.sum = now, s.sum+passed
	return passed, stalled
}

func (s *silence) end() { s.last, s.sum = time.Time{}, 0 }

// retryCutOff is the initial delay before reconnecting to a server that ended a session and then closed the next connection
// too. The delay doubles with each try, up to the probe interval.
const retryCutOff = 10 * time.Millisecond

// run probes until ctx ends.
func (p *probeLoop) run(ctx context.Context) {
	abandon, dial := p.timing.ProbeAbandon, p.timing.firstDial()
	lost := false  // an open session has ended and no new one was opened yet
	brief := false // the last session ended before the next probe was due
	cutOff := 0    // connections cut off one after the other since a session ended
	for ctx.Err() == nil {
		began := p.begin()
		session, err := p.connect(ctx, abandon, dial)
		if ctx.Err() != nil {
			closeSession(session)
			return
		}
		if err != nil {
			f := findingOf(err)
			if f.Condition == Refused && lost {
				f.Condition = PostmasterGone
			}
			abandon, dial = p.nextTimeouts(abandon, dial, f.Condition)
			p.reportFinding(f)
			left := p.timing.ProbeInterval - time.Since(began)
			if lost && f.Condition == EOF {
				// A server that is being killed accepts connections until its last
				// process is gone.
				left = min(left, retryCutOff<<min(cutOff, 10))
				cutOff++
			}
			p.pause(ctx, left)
			continue
		}
		cutOff = 0
		p.pingSession(ctx, session)
		session.Close()
		fitted := p.adaptedTiming()
		abandon, dial, lost = fitted.ProbeAbandon, fitted.firstDial(), true
		// Connect again at once, which shows whether the server is gone or
		// only the session. But a server that ends one session after another
		// is not to be flooded with connections.
		left := p.timing.ProbeInterval - time.Since(began)
		if brief {
			p.pause(ctx, left)
		}
		brief = left > 0
	}
}

func closeSession(s Session) {
	if s != nil {
		s.Close()
	}
}

// firstDial returns the timeout for the first connection attempt. It is well within the probe timeout, so that the probe does
// not wait for a retransmission by the kernel.
func (t Timing) firstDial() time.Duration { return t.ProbeTimeout * 4 / 5 }

// nextTimeouts returns the timeouts for the next attempt to connect, after one has failed with the given condition. The dial
// timeout grows because the host may be far away.
func (p *probeLoop) nextTimeouts(abandon, dial time.Duration, c Condition) (nextAbandon, nextDial time.Duration) {
	t := p.adaptedTiming()
	switch c {
	case Hung:
		return min(2*abandon, 10*t.ProbeAbandon), dial
	case HostSilent:
		return t.ProbeAbandon, min(max(2*dial, t.firstDial()), t.ProbeAbandon)
	default:
		return t.ProbeAbandon, t.firstDial()
	}
}

// connect opens a session, and reports the host as silent or the server as hung
// meanwhile if it does not answer in time.
func (p *probeLoop) connect(ctx context.Context, abandon, dial time.Duration) (Session, error) {
	type result struct {
		s   Session
		err error
	}
	var accepted atomic.Bool
	unanswered := func() Condition {
		if accepted.Load() {
			return Hung
		}
		return HostSilent
	}
	r := runProbe(ctx, p, abandon, unanswered, func(ctx context.Context) result {
		began := time.Now()
		s, err := p.prober.Connect(ctx, dial, func() {
			if accepted.Swap(true) {
				return // a further attempt, without TLS or at another host
			}
			p.mu.Lock()
			defer p.mu.Unlock()
			p.trips.guess(time.Since(began))
		})
		return result{s, err}
	})
	return r.s, r.err
}

// pingSession pings over the session until it ends, and reports why it did.
func (p *probeLoop) pingSession(ctx context.Context, s Session) {
	id := s.Identity()
	for ctx.Err() == nil {
		p.reportFinding(Finding{Condition: Answered, Identity: id})
		err := p.idle(ctx, s)
		if err == nil && ctx.Err() == nil {
			err = p.ping(ctx, s)
		}
		if err != nil && ctx.Err() == nil {
			f := findingOf(err)
			if f.Condition == Hung {
				f.Condition = s.Unanswered()
			}
			p.reportFinding(f)
			return
		}
	}
}

// ping probes once, and measures how long the answer takes.
func (p *probeLoop) ping(ctx context.Context, s Session) error {
	began := p.begin()
	if err := runProbe(ctx, p, p.adaptedTiming().ProbeAbandon, s.Unanswered, s.Ping); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.trips.add(time.Since(began))
	return nil
}

// idle watches the session until the next probe is due. The probes of all nodes are
// due at the same moments, so that an idle agent wakes once for all of them.
func (p *probeLoop) idle(ctx context.Context, s Session) error {
	ctx, cancel := p.pauseContext(ctx)
	defer cancel()
	now := time.Now()
	return s.Wait(ctx, now.Add(beat.Until(now.Add(probeLead), p.timing.ProbeInterval)))
}

// pauseContext makes the context of a pause between two probes, which probeNow ends.
func (p *probeLoop) pauseContext(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	p.mu.Lock()
	p.endPause = cancel
	p.mu.Unlock()
	return ctx, cancel
}

// begin notes that a probe begins.
func (p *probeLoop) begin() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.probed, p.endPause = time.Now(), nil
	return p.probed
}

// probeNow starts a probe at once, because another member accuses the node. Its
// outcome is sent at once even if it has not changed. No probe is started while one
// waits for an answer, or when the last one has only just begun.
func (p *probeLoop) probeNow() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.asked = true
	if p.endPause != nil && time.Since(p.probed) >= p.timing.ProbeInterval/4 {
		p.endPause()
	}
}

// reportFinding reports a finding, with the length of the silence up to now.
func (p *probeLoop) reportFinding(f Finding) {
	switch p.kinds.kind(Evidence{Condition: f.Condition}) {
	case Silent:
		now := time.Now()
		p.silence.begin(now)
		p.silence.pass(now)
		f.Silent = p.silence.sum
	case Refuting, Neutral:
		p.silence.end()
	case Positive:
	}
	p.mu.Lock()
	f.Asked, p.asked = p.asked, false
	f.RoundTrip = p.trips.usual
	p.mu.Unlock()
	p.report(f)
}

// runProbe runs op for at most abandon; op must return when its context ends. Once the probe timeout has passed, it reports the
// lack of an answer at every tick. It returns only after op has returned.
func runProbe[T any](ctx context.Context, p *probeLoop, abandon time.Duration, unanswered func() Condition, op func(context.Context) T) T {
	ctx, cancel := context.WithTimeout(ctx, abandon)
	defer cancel()
	p.silence.begin(time.Now())
	// An answer usually comes well before the first tick, so the goroutine that counts the silence is started
	// only if it does not.
	done, ended := make(chan struct{}), make(chan struct{})
	late := time.AfterFunc(p.silence.tick, func() {
		defer close(ended)
		p.countSilence(done, unanswered)
	})
	r := op(ctx)
	if !late.Stop() {
		close(done)
		<-ended
	}
	return r
}

// countSilence counts the silence of a probe that waits, tick by tick, until done is
// closed, and reports it from the probe timeout on.
func (p *probeLoop) countSilence(done <-chan struct{}, unanswered func() Condition) {
	tick := time.NewTicker(p.silence.tick)
	defer tick.Stop()
	waited := time.Duration(0)
	for {
		passed, stalled := p.silence.pass(time.Now())
		waited += passed
		select {
		case <-done:
			return
		default:
		}
		if timeout := p.adaptedTiming().ProbeTimeout; !stalled && waited >= timeout {
			p.reportFinding(Finding{Condition: unanswered(), Detail: "no answer within " + timeout.Round(time.Millisecond).String()})
		}
		select {
		case <-done:
			return
		case <-tick.C:
		}
	}
}

// pause waits for d, until probeNow, or until ctx ends.
func (p *probeLoop) pause(ctx context.Context, d time.Duration) {
	if d <= 0 {
		return
	}
	ctx, cancel := p.pauseContext(ctx)
	defer cancel()
	over := time.NewTimer(d)
	defer over.Stop()
	tick := time.NewTicker(p.silence.tick)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-over.C:
			return
		case <-tick.C:
			p.silence.pass(time.Now())
		}
	}
}
