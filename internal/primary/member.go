package primary

import (
	"context"
	"encoding/json"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"healer/internal/concurrent/beat"
	"healer/internal/primary/election"
)

// Options connect a Member with its agent.
type Options struct {
	Rules election.Rules
	// Interval is the time between the agent's regular messages, which carry the ballots.
	Interval time.Duration
	// Saved is the value that was last passed to Save.
	Saved election.Memory
	Save  func(election.Memory) error
	// Sense returns the election's inputs without any I/O. dead are the nodes whose servers have closed their sessions and refuse
	// new ones.
	Sense func() (s election.Senses, dead []string)
	// Send sends the ballot to all members now.
	Send func()
	// Refuses reports whether the node's host refuses a connection to its agent.
	Refuses func(ctx context.Context, node string) bool
	// Stopped reports whether it is certain that a member has no running agent; nil if that is never known.
	Stopped func(ctx context.Context, member string) bool
	Log     *slog.Logger
}

// Member is an agent's part in the election. It implements gossip.Ballots, and is safe for concurrent use.
type Member struct {
	opts Options
	wake chan struct{}

	// mu is never held during I/O. The time is read while holding it, so the election never sees time go backwards.
	mu       sync.Mutex
	election *election.Election
	shown    election.View
	changed  chan struct{}
	calling  map[string]bool
	// unsaved is the error from the last attempt to save the election's Memory.
	unsaved error
}

// NewMember returns a Member that only receives ballots until Run is called.
func NewMember(o Options) *Member {
	run := rand.Uint32() | 1 //nolint:gosec // no secret; never the zero of an unknown run
	return &Member{
		opts: o, wake: make(chan struct{}, 1), changed: make(chan struct{}), calling: map[string]bool{},
		election: election.New(o.Rules, o.Saved, run, time.Now()),
	}
}

// Own implements gossip.Ballots.
func (m *Member) Own() json.RawMessage {
	m.mu.Lock()
	b := m.election.Ballot(time.Now())
	m.mu.Unlock()
	raw, _ := json.Marshal(b) // cannot fail for numbers and strings
	return raw
}

// Hear implements gossip.Ballots.
func (m *Member) Hear(member string, raw json.RawMessage) {
	var b election.Ballot
	if json.Unmarshal(raw, &b) != nil {
		return
	}
	m.mu.Lock()
	news := m.election.Hear(member, b, time.Now())
	m.mu.Unlock()
	if news {
		m.Wake()
	}
}

// Wake tells the member that the result of Sense may have changed.
func (m *Member) Wake() {
	beat.Signal(m.wake)
}

// View returns the election as of this moment.
func (m *Member) View() election.View {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.election.View(time.Now())
}

// Unsaved returns the error that prevents this member from saving, and so from changing, its vote; nil if there is none.
func (m *Member) Unsaved() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.unsaved
}

// Changed returns a channel that is closed when the View next changes. Call it before View, so that no change is missed.
func (m *Member) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

// Do runs f with the election locked. The holder of the role uses it to call methods such as Serve and Yield.
func (m *Member) Do(f func(e *election.Election)) {
	m.mu.Lock()
	f(m.election)
	m.mu.Unlock()
	m.Wake()
}

// Run takes part in the election until ctx ends.
func (m *Member) Run(ctx context.Context) {
	var calls sync.WaitGroup
	defer calls.Wait()
	next := time.NewTimer(0)
	defer next.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.wake:
		case <-next.C:
		}
		senses, dead := m.opts.Sense()
		m.decide(senses)
		due, patience, doubted := m.conclude(dead)
		if due {
			m.opts.Send()
		}
		for _, node := range doubted {
			calls.Go(func() { m.probeAgent(ctx, node) })
		}
		for _, member := range m.silent() {
			calls.Go(func() { m.renew(ctx, member) })
		}
		next.Reset(min(patience, beat.Until(time.Now(), m.opts.Interval)))
	}
}

// decide steps the election and saves its Memory, until nothing is left to save or saving fails.
func (m *Member) decide(s election.Senses) {
	for {
		m.mu.Lock()
		m.election.Step(s, time.Now())
		memory, unsaved := m.election.Unsaved()
		m.mu.Unlock()
		if !unsaved {
			return
		}
		err := m.opts.Save(memory)
		m.mu.Lock()
		first := m.unsaved == nil
		m.unsaved = err
		if err == nil {
			m.election.Saved(memory)
		}
		m.mu.Unlock()
		if err != nil {
			if first {
				m.opts.Log.Warn("cannot save this agent's vote in the election of the primary, so it cannot vote for a different node", "error", err)
			}
			return
		}
	}
}

// conclude notifies watchers if the view has changed. doubted are the dead nodes whose agents should now be probed.
func (m *Member) conclude(dead []string) (due bool, patience time.Duration, doubted []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	if v := m.election.View(now); !v.Equal(m.shown) {
		close(m.changed)
		m.shown, m.changed = v, make(chan struct{})
	}
	patience = m.election.Patience(now)
	for _, node := range dead {
		if node == m.opts.Rules.Self || !m.election.Awaits(node, now) {
			continue
		}
		patience = election.Repeat
		if !m.calling[node] {
			m.calling[node], doubted = true, append(doubted, node)
		}
	}
	return m.election.Due(now), patience, doubted
}

// probeAgent checks whether the agent of a dead server has died too. If so, nobody has to wait for its lease to expire.
func (m *Member) probeAgent(ctx context.Context, node string) {
	began := time.Now()
	gone := m.opts.Refuses(ctx, node)
	m.mu.Lock()
	delete(m.calling, node)
	gone = gone && m.election.Gone(node, began)
	m.mu.Unlock()
	if gone {
		m.Wake()
	}
}

// silent returns the members whose votes should be renewed by checking that their agents have stopped. It skips those for which a
// check is already running.
func (m *Member) silent() (members []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, member := range m.election.Silent(time.Now()) {
		if m.opts.Stopped != nil && !m.calling[member] {
			m.calling[member], members = true, append(members, member)
		}
	}
	return members
}

// renew extends a member's vote if its agent has stopped.
func (m *Member) renew(ctx context.Context, member string) {
	began := time.Now()
	limited, cancel := context.WithTimeout(ctx, m.opts.Rules.Lease)
	defer cancel()
	stopped := m.opts.Stopped(limited, member)
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.calling, member)
	if stopped {
		m.election.Stopped(member, began, time.Now())
	}
}
